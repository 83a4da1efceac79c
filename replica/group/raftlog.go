package group

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// raftLogger forwards the Raft library's log messages to slog. Raft's Info and Warning levels map
// to Debug, because noteView already logs the elections that matter to an admin.
type raftLogger struct{ log *slog.Logger }

func (l raftLogger) Debug(v ...any)              { l.log.Debug(fmt.Sprint(v...)) }
func (l raftLogger) Debugf(f string, v ...any)   { l.debugf(f, v...) }
func (l raftLogger) Info(v ...any)               { l.log.Debug(fmt.Sprint(v...)) }
func (l raftLogger) Infof(f string, v ...any)    { l.debugf(f, v...) }
func (l raftLogger) Warning(v ...any)            { l.log.Debug(fmt.Sprint(v...)) }
func (l raftLogger) Warningf(f string, v ...any) { l.debugf(f, v...) }
func (l raftLogger) Error(v ...any)              { l.log.Error(fmt.Sprint(v...), "event", "raft-error") }
func (l raftLogger) Errorf(f string, v ...any)   { l.Error(fmt.Sprintf(f, v...)) }
func (l raftLogger) Fatal(v ...any)              { panic("raft: " + fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(f string, v ...any)   { panic("raft: " + fmt.Sprintf(f, v...)) }
func (l raftLogger) Panic(v ...any)              { panic("raft: " + fmt.Sprint(v...)) }

// Panicf terminates the agent, with one exception. If a heartbeat commits entries that this member
// acknowledged but has since lost, it panics with a logReadPanic, which stops only this group.
func (l raftLogger) Panicf(f string, v ...any) {
	if strings.HasPrefix(f, "tocommit(") {
		panic(logReadPanic{ErrLostEnd})
	}
	panic("raft: " + fmt.Sprintf(f, v...))
}

func (l raftLogger) debugf(f string, v ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug(fmt.Sprintf(f, v...))
	}
}
