package check

import (
	"testing"

	"trinas/replica"
)

// Goal: the multi-generational LRU is reported only where trinas-memory.service would turn it off.
func TestReclaim(t *testing.T) {
	withLRU := func(value string) Host {
		return fakeHost(t, map[string]string{"sys/kernel/mm/lru_gen/enabled": value, "usr/bin/pvesh": ""})
	}
	member := Subject{Member: &replica.Membership{}}
	expect(t, checkReclaim(t.Context(), member, withLRU("0x0007\n")), "warning|multi-generational LRU|systemctl start trinas-memory")
	expect(t, checkReclaim(t.Context(), member, withLRU("0x0000\n")))
	expect(t, checkReclaim(t.Context(), Subject{}, withLRU("0x0007\n")))
}
