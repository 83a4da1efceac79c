package replica

import "trinas/replica/internal/placement"

// The types of PlanRebalance are defined in internal/placement.
type (
	RebalanceScope    = placement.RebalanceScope
	RebalancePlan     = placement.RebalancePlan
	RebalanceOmission = placement.Omission
	PlannedMove       = placement.Move
	PlannedSpace      = placement.PlannedSpace
)

// PlanRebalance plans the moves that even out the free space of each pool, or that empty the node
// scope.From. It changes nothing: Node.MoveVolume makes a move. st may have been decoded from JSON.
func PlanRebalance(st *Status, scope RebalanceScope) (RebalancePlan, error) {
	return placement.PlanRebalance(st, scope)
}

// CheckPlannedMove returns an error unless a move that was planned for scope is still safe.
func CheckPlannedMove(st *Status, scope RebalanceScope, m PlannedMove) error {
	return placement.CheckMove(st, m, scope.From != "")
}
