package transport

import (
	"encoding/binary"
	"fmt"
)

// lane is one of the connections between two nodes; DESIGN.md says why there are three.
type lane uint8

const (
	beatLane lane = 1
	bulkLane lane = 2
	callLane lane = 3
	lanes         = 3

	// firstProbeLane and the following ones carry the probes of one link each (probe.go). Releases up to 0.2.0 refuse them.
	firstProbeLane lane = 4

	// firstSpareLane and the following ones carry the bulk traffic of some groups (sparelane.go).
	firstSpareLane lane = 32
)

const spareLanes = 3

func (l lane) String() string {
	switch l {
	case beatLane:
		return "beat"
	case bulkLane:
		return "bulk"
	case callLane:
		return "call"
	}
	if l.isProbe() {
		return "probe"
	}
	if l.isSpare() {
		return "spare"
	}
	return fmt.Sprintf("lane %d", uint8(l))
}

func (l lane) isProbe() bool { return l >= firstProbeLane && l < firstProbeLane+MaxLinks }

func (l lane) isSpare() bool { return l >= firstSpareLane && l < firstSpareLane+spareLanes }

// Versions of the protocol that this build speaks. Two nodes use the highest that both speak.
const (
	minVersion         = 1
	spareLaneVersion   = 2
	compressionVersion = 3
	renewalVersion     = 3
	maxVersion         = 3
)

const (
	helloMagic = "trinas\r\n"
	helloBytes = 40
)

// status is the accepting node's decision about a connection.
type status uint8

const (
	welcome   status = 0
	notMember status = 1 // the accepting node does not count the dialling node as a member
	taken     status = 2 // an older instance of the dialling node is connected, but may soon end (runs.go)
	twice     status = 3 // the older instance has stayed connected, so the dialling node must stop
)

// hello is the first message in each direction of a connection. The dialling side sends it first.
type hello struct {
	min, max uint16 // the range of supported protocol versions
	lane     lane
	status   status // 0 from the dialling side
	cluster  ClusterID
	node     NodeID
}

// append encodes a hello; integers are little-endian:
//
//	0         8     10    12     13       14     16        32       40
//	+---------+-----+-----+------+--------+------+---------+--------+
//	|  magic  | min | max | lane | status | zero | cluster |  node  |
//	+---------+-----+-----+------+--------+------+---------+--------+
//
// The first 12 bytes stay as they are in every version.
func (h hello) append(b []byte) []byte {
	b = append(b, helloMagic...)
	b = binary.LittleEndian.AppendUint16(b, h.min)
	b = binary.LittleEndian.AppendUint16(b, h.max)
	b = append(b, byte(h.lane), byte(h.status), 0, 0)
	b = append(b, h.cluster[:]...)
	return binary.LittleEndian.AppendUint64(b, h.node)
}

// parseHello decodes a hello, and checks its magic, versions and lane. checkHello checks the
// sender's identity.
func parseHello(b []byte) (h hello, err error) {
	if len(b) != helloBytes || string(b[:8]) != helloMagic {
		return h, fmt.Errorf("garbage instead of a hello: % x", b[:min(len(b), 16)])
	}
	h.min = binary.LittleEndian.Uint16(b[8:])
	h.max = binary.LittleEndian.Uint16(b[10:])
	if h.min > maxVersion || h.max < minVersion || h.min > h.max {
		return h, fmt.Errorf("it speaks versions %d to %d of the protocol, this node %d to %d: "+
			"upgrade the older one", h.min, h.max, minVersion, maxVersion)
	}
	h.lane, h.status = lane(b[12]), status(b[13])
	if h.lane < beatLane || h.lane > callLane && !h.lane.isProbe() && !h.lane.isSpare() {
		return h, fmt.Errorf("hello for unknown %s", h.lane)
	}
	copy(h.cluster[:], b[16:])
	h.node = binary.LittleEndian.Uint64(b[32:])
	return h, nil
}
