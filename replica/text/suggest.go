package text

import (
	"slices"
	"strings"
)

const (
	maxSuggestions = 3
	maxTypoBytes   = 128 // a longer word resembles nothing
)

// Closest returns the names that a mistyped word most likely stands for: those with the fewest
// typing errors, or else those that begin with it. Case is ignored. It returns nothing if no name
// is close, or if more than three are equally close.
func Closest(word string, names []string) []string {
	if word == "" || len(word) > maxTypoBytes {
		return nil
	}
	word = strings.ToLower(word)
	allowed := min(len(word)-1, 1)
	if len(word) > 4 {
		allowed = 2
	}
	byErrors := make([][]string, allowed+2) // the last holds the names that begin with word
	for _, name := range names {
		lower := strings.ToLower(name)
		if n := typingErrors(word, lower); n <= allowed {
			byErrors[n] = append(byErrors[n], name)
		} else if len(word) > 1 && strings.HasPrefix(lower, word) {
			byErrors[allowed+1] = append(byErrors[allowed+1], name)
		}
	}
	for _, found := range byErrors {
		slices.Sort(found)
		if found = slices.Compact(found); len(found) > maxSuggestions {
			break
		} else if len(found) > 0 {
			return found
		}
	}
	return nil
}

// typingErrors counts the missing, surplus, wrong and swapped bytes that turn a into b (the optimal
// string alignment distance).
func typingErrors(a, b string) int {
	older, previous, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		older, previous, row = previous, row, older
		row[0] = i
		for j := 1; j <= len(b); j++ {
			row[j] = min(previous[j], row[j-1], previous[j-1]) + 1
			if a[i-1] == b[j-1] {
				row[j] = previous[j-1]
			} else if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], older[j-2]+1)
			}
		}
	}
	return row[len(b)]
}

// List joins words for a sentence: "a, b or c" with the conjunction "or".
func List(words []string, conjunction string) string {
	if last := len(words) - 1; last > 0 {
		return strings.Join(words[:last], ", ") + " " + conjunction + " " + words[last]
	}
	return strings.Join(words, "")
}
