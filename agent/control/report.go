package control

import (
	"context"
	"net/http"
)

// ReportTopic is the topic that asks the agent of another node for its files of trinas report.
const ReportTopic = "report"

// ReportPart is one file of trinas report.
type ReportPart struct {
	Name string `json:"name"`
	Text string `json:"text,omitempty"`
	// Missing says why Text is empty or incomplete.
	Missing string `json:"missing,omitempty"`
}

// ReportingAgent is an Agent that contributes to trinas report (level 15).
type ReportingAgent interface {
	// Report returns the files that describe this agent. It needs no cluster, and takes seconds at most.
	Report(ctx context.Context) []ReportPart
}

func (s *Server) reportingAgent() (ReportingAgent, error) {
	if agent, ok := s.agent.(ReportingAgent); ok {
		return agent, nil
	}
	return nil, &Error{status: http.StatusNotImplemented, Text: "this agent cannot contribute to a report", Hint: "upgrade trinas on this node"}
}

func (s *Server) reportRoutes(mux *http.ServeMux) {
	serve(mux, getReport, s.reportingAgent, func(a ReportingAgent, r request, _ none) ([]ReportPart, error) {
		return a.Report(r.ctx), nil
	})
}

// Report implements the request of ReportingAgent.Report.
func (c *Client) Report(ctx context.Context) ([]ReportPart, error) {
	return getReport.callAtLevel(ctx, c, reportLevel, none{})
}
