package main

import (
	"testing"
	"time"
)

// Goal: equal programs get equal results in every round, although a turn is slower after one of the
// same program.
func TestPlayRound_FavoursNoProgram(t *testing.T) {
	previous := 0 // as after the round that warms up
	for round := range 5 {
		sums, err := playRound(2, func(program int) (turn, error) {
			result := turn{requests: 100, took: time.Second}
			if program == previous {
				result.requests = 80
			}
			previous = program
			return result, nil
		})
		if err != nil || sums[0] != sums[1] || sums[0].requests != 180 {
			t.Errorf("round %d: the sums are %+v, with the error %v", round, sums, err)
		}
	}
}
