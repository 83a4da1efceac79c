package alert

import (
	"context"

	"trinas/agent/internal/ask"
)

// exchangeTopic exchanges the states of two agents. Older agents refuse it, and so take no part.
const exchangeTopic ask.Topic[state, state] = "alert-exchange"

// The command line calls Monitor.Check and Monitor.Test with these topics.
const (
	CheckTopic ask.Topic[struct{}, Report] = "alert-check"
	TestTopic  ask.Topic[struct{}, Report] = "alert-test"
)

// Register adds the topics of alerts. monitor returns the agent's monitor, or why it has none.
func Register(handlers ask.Handlers, monitor func() (*Monitor, error)) {
	exchangeTopic.Handle(handlers, ask.With(monitor, (*Monitor).answerExchange))
	CheckTopic.Handle(handlers, ask.With(monitor, (*Monitor).answerCheck))
	TestTopic.Handle(handlers, ask.With(monitor, (*Monitor).answerTest))
}

func (m *Monitor) answerCheck(ctx context.Context, _ string, _ struct{}) (Report, error) {
	return m.Check(ctx), nil
}

func (m *Monitor) answerTest(ctx context.Context, _ string, _ struct{}) (Report, error) {
	return m.Test(ctx), nil
}
