package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/netcheck"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/transport"
)

// networkReport is the result of trinas check --network.
type networkReport struct {
	Status check.Level       `json:"status"`
	Links  []netcheck.Judged `json:"links"`
	Checks []check.Finding   `json:"checks"` // about the nodes that could not measure
}

// checkNetwork has every node measure its links to every other node, one direction at a time.
func (c *Commands) checkNetwork(ctx context.Context) error {
	client := c.Client()
	st, err := base.MemberStatus(ctx, client)
	if err != nil {
		return err
	}
	nodes := slices.DeleteFunc(slices.Clone(st.Nodes), func(n replica.NodeStatus) bool { return n.Joining || n.Lost })
	if len(nodes) < 2 {
		return fmt.Errorf("cluster %s has only one node, so there is no link to measure: add one with trinas token and trinas join", st.Cluster.Name)
	}
	if !c.JSON {
		_ = c.ErrOut.Printf("Measuring %d directions in turn. This loads each storage link for about 2 seconds.\n", len(nodes)*(len(nodes)-1))
	}
	report := networkReport{Links: []netcheck.Judged{}, Checks: []check.Finding{}}
	for _, from := range nodes {
		if err := c.measureFrom(ctx, client, st, from, nodes, &report); ctx.Err() != nil {
			return fmt.Errorf("the measurement was interrupted: %w", ctx.Err())
		} else if err != nil {
			report.Checks = append(report.Checks, base.Warning("network", "not measured from "+from.Name+": "+err.Error(), "see trinas status"))
		}
	}
	report.Status = check.Worst(report.Checks)
	for _, l := range report.Links {
		report.Status = max(report.Status, l.Level)
	}
	if err := c.Print(term.Show(report, networkText)); err != nil || report.Status == check.OK {
		return err
	}
	return base.ExitStatus(report.Status)
}

// measureFrom adds the links of one node to the report. It stops if that node cannot be asked.
func (c *Commands) measureFrom(ctx context.Context, client *control.Client, st control.Status, from replica.NodeStatus, nodes []replica.NodeStatus, report *networkReport) error {
	defer c.ErrOut.Control(term.ClearLine)
	for _, to := range nodes {
		if to.ID == from.ID {
			continue
		}
		if c.ErrOut.Control(term.ClearLine); c.ErrOut.IsTerminal {
			_ = c.ErrOut.Printf("%s to %s", from.Name, to.Name)
		}
		measure := func() ([]netcheck.Link, error) {
			asking, cancel := context.WithTimeout(ctx, netcheck.Timeout+base.AskTimeout)
			defer cancel()
			return base.AskNode(asking, client, st, from, netcheck.Topic, netcheck.Request{To: to.Name})
		}
		links, err := measure()
		// A faulty link can break the connection, or make it move to a fallback link.
		for try := 0; try < 2 && errors.Is(err, transport.ErrBroken); try++ {
			time.Sleep(time.Second)
			links, err = measure()
		}
		if err != nil {
			return err
		}
		for _, l := range links {
			report.Links = append(report.Links, netcheck.Judge(l))
		}
	}
	return nil
}

func networkText(r networkReport) string {
	w := term.NewTable("FROM", "TO", "ADDRESS", "ROUND TRIP", "BANDWIDTH", "MTU", "JUDGEMENT")
	var next []string
	for _, l := range r.Links {
		roundTrip, rate, mtu, judgement := "-", "-", "-", l.Judgement
		if l.RoundTrip != 0 {
			roundTrip = fmt.Sprintf("%.2f ms", float64(l.RoundTrip)/float64(time.Millisecond))
		}
		if l.BytesPerSecond != 0 {
			rate = bitRateText(l.BytesPerSecond)
		}
		if l.PathMTU != 0 {
			mtu = fmt.Sprint(l.PathMTU)
		}
		if l.Level != check.OK {
			judgement = l.Level.String() + ": " + judgement
		}
		if step := "next: " + l.Do + "\n"; l.Do != "" && !slices.Contains(next, step) {
			next = append(next, step)
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\n", l.From, l.To, l.Address, roundTrip, rate, mtu, judgement)
	}
	if notes := strings.Join(next, "") + base.FindingsText(r.Checks); notes != "" {
		fmt.Fprint(w, "\n"+notes)
	}
	return w.String()
}

// bitRateText formats a rate in the decimal units of network hardware.
func bitRateText(bytesPerSecond int64) string {
	switch mbit := float64(bytesPerSecond) * 8 / 1e6; {
	case mbit >= 1000:
		return fmt.Sprintf("%.1f Gbit/s", mbit/1000)
	case mbit >= 10:
		return fmt.Sprintf("%.0f Mbit/s", mbit)
	default:
		return fmt.Sprintf("%.2f Mbit/s", mbit)
	}
}
