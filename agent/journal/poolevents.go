package journal

import "log/slog"

func poolEvents() []Event {
	return []Event{
		{
			Name: "pool-added", ID: "18be0dc52b9c4ef2ba77bea3ff5d8f3d", Level: slog.LevelInfo,
			Text:    "A pool was added",
			Meaning: "An admin has run trinas pool add on this node.",
		},
		{
			Name: "pool-removed", ID: "7adc73e74cfa4fe99cbe66fb62730676", Level: slog.LevelInfo,
			Text:    "A pool was removed",
			Meaning: "An admin has run trinas pool remove on this node. The pool had no replica.",
		},
		{
			Name: "pool-failed", ID: "ad3e20f68da74c8b929e2bb3352876d5", Level: slog.LevelError,
			Text: "A pool is unavailable",
			Meaning: "Its disk is not mounted, has failed or hangs. Its replicas are out of service, and other nodes serve " +
				"their guests. The other pools of this node are not affected.",
			Next: "Repair or mount the disk, and the pool returns automatically. If the disk is lost, mount an empty one " +
				"and run trinas pool rebuild.",
		},
		{
			Name: "pool-back", ID: "d2960d90b63547a6ba0c701c35caed8a", Level: slog.LevelInfo,
			Ends:    "pool-failed",
			Text:    "A pool is available again",
			Meaning: "Its disk works again, or it has a new one. Its replicas are reopened, and catch up.",
		},
		{
			Name: "disk-slow", ID: "a3152c31519a4831b1983235a4d473e2", Level: slog.LevelWarn,
			Text: "A disk is slow, or gives no answer",
			Meaning: "It is far slower than the disks of the other nodes, or has not answered for log.stuck_after. A disk that " +
				"spins up or meets a bad sector does that briefly. Its replicas stay in service, and other nodes serve their " +
				"guests if they can.",
			Next: "If it lasts or repeats, check that disk with smartctl, and see what else uses it.",
		},
		{
			Name: "disk-fast", ID: "afa32a11bd2444259bf86cd2c171e9cd", Level: slog.LevelInfo,
			Ends:    "disk-slow",
			Text:    "A disk is fast again",
			Meaning: "Its replicas may serve guests again.",
		},
		{
			Name: "pool-replaced", ID: "03a9bf8a75854905b6d06802a6f1c84f", Level: slog.LevelInfo,
			Text: "A pool has a new disk",
			Meaning: "An admin has run trinas pool rebuild. The pool's replicas are rebuilt from the other nodes, and " +
				"the old disk is not used again.",
		},
		{
			Name: "pool-move-begin", ID: "3978bdeb12504442a2b19c2ea091c4fc", Level: slog.LevelInfo,
			Text:    "A replica is moving to another pool",
			Meaning: "Its volume's pool was changed. The node copies the replica, which stays in service meanwhile.",
		},
		{
			Name: "pool-move-end", ID: "4aa6fd97f7a54737bd8197333fe2e27c", Level: slog.LevelInfo,
			Ends:    "pool-move-begin",
			Text:    "A replica has moved to another pool",
			Meaning: "Its files in the old pool are deleted.",
		},
		{
			Name: "pool-move-failed", ID: "f54fecbcc5654e6d9a3a0d4d5f934efa", Level: slog.LevelWarn,
			Text:    "A replica cannot move to another pool",
			Meaning: "It stays in its old pool, and in service if that is available. The node tries again every minute.",
			Next:    "Fix the cause, or cancel the move as trinas health advises.",
		},
	}
}
