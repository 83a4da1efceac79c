// Package install tests make install and make release as an admin runs them: in a fresh clone,
// outside this checkout. It also tests how make treats its machine, and .ci/run.
// It has only tests, which never write outside their temporary directories.
package install
