package preflight

import (
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"trinas/replica"
)

// poolPatience is how long the pools may take to answer.
const poolPatience = 3 * time.Second

// checkPools returns the error of checkFormats for a pool that has a newer format. A pool that is missing,
// closed or silent is no fault: it fails alone, and the start may give it to the user.
func checkPools(pools []replica.PoolPlace, checkFormats func(dir string) error) error {
	results, late := make(chan error, len(pools)), time.After(poolPatience)
	for _, p := range pools {
		go func() { results <- checkFormats(filepath.Join(p.Path, p.Dir)) }()
	}
	for range pools {
		select {
		case err := <-results:
			if err != nil && !errors.Is(err, fs.ErrPermission) {
				return err
			}
		case <-late:
			return nil
		}
	}
	return nil
}
