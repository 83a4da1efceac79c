package nbd

import "encoding/binary"

// The protocol's constants. Most names follow the specification, without its NBD_ prefix.
const (
	magicServer  = 0x4e42444d41474943 // "NBDMAGIC"
	magicOption  = 0x49484156454f5054 // "IHAVEOPT"
	magicAnswer  = 0x0003e889045565a9 // of replies to options
	magicRequest = 0x25609513
	magicSimple  = 0x67446698
	magicChunk   = 0x668e33ef

	// Handshake flags, of both sides.
	flagFixedNewstyle = 1 << 0
	flagNoZeroes      = 1 << 1
)

const (
	optExportName  = 1
	optAbort       = 2
	optList        = 3
	optInfo        = 6
	optGo          = 7
	optStructured  = 8
	optListContext = 9
	optSetContext  = 10
)

const (
	repAck     = 1
	repServer  = 2
	repInfo    = 3
	repContext = 4

	repErrUnsup    = 1<<31 + 1
	repErrPolicy   = 1<<31 + 2
	repErrInvalid  = 1<<31 + 3
	repErrUnknown  = 1<<31 + 6
	repErrShutdown = 1<<31 + 7
	repErrTooBig   = 1<<31 + 9
)

const (
	infoExport    = 0
	infoName      = 1
	infoBlockSize = 3
)

// Transmission flags.
const (
	flagHasFlags        = 1 << 0
	flagReadOnly        = 1 << 1
	flagSendFlush       = 1 << 2
	flagSendFUA         = 1 << 3
	flagSendTrim        = 1 << 5
	flagSendWriteZeroes = 1 << 6
	flagSendDF          = 1 << 7
	flagMultiConn       = 1 << 8
	flagSendFastZero    = 1 << 11
)

const (
	cmdRead        = 0
	cmdWrite       = 1
	cmdDisc        = 2
	cmdFlush       = 3
	cmdTrim        = 4
	cmdWriteZeroes = 6
	cmdBlockStatus = 7
)

const (
	cmdFlagFUA      = 1 << 0
	cmdFlagNoHole   = 1 << 1
	cmdFlagDF       = 1 << 2
	cmdFlagReqOne   = 1 << 3
	cmdFlagFastZero = 1 << 4
)

// Types of structured reply chunks, and their one flag.
const (
	chunkNone   = 0
	chunkData   = 1
	chunkStatus = 5
	chunkError  = 1<<15 + 1

	chunkDone = 1 << 0
)

// Errors on the wire.
const (
	errnoPerm     = 1
	errnoIO       = 5
	errnoInval    = 22
	errnoNoSpace  = 28
	errnoOverflow = 75
	errnoNotSup   = 95
	errnoShutdown = 108
)

const (
	requestBytes = 28
	simpleBytes  = 16
	chunkBytes   = 20
	dataBytes    = chunkBytes + 8 // a data chunk, without its data
	errorBytes   = chunkBytes + 6 // an error without a message
)

// appendGreeting appends the server's first message:
//
//	| NBDMAGIC 8 | IHAVEOPT 8 | handshake flags 2 |
func appendGreeting(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, magicServer)
	b = binary.BigEndian.AppendUint64(b, magicOption)
	return binary.BigEndian.AppendUint16(b, flagFixedNewstyle|flagNoZeroes)
}

// appendAnswer appends the header of an option reply with n bytes of data:
//
//	| magic 8 | option 4 | reply type 4 | length 4 | data |
func appendAnswer(b []byte, option, reply uint32, n int) []byte {
	b = binary.BigEndian.AppendUint64(b, magicAnswer)
	b = binary.BigEndian.AppendUint32(b, option)
	b = binary.BigEndian.AppendUint32(b, reply)
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

// appendExport appends an export's description. It is the reply to EXPORT_NAME, and part of the
// reply to INFO and GO:
//
//	| size 8 | transmission flags 2 |
func appendExport(b []byte, info *Info, structured bool) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(info.Size))
	return binary.BigEndian.AppendUint16(b, info.flags(structured))
}

// flags returns an export's transmission flags. They depend only on Info and on whether replies are
// structured, so they are the same after a reconnect.
func (i *Info) flags(structured bool) uint16 {
	f := uint16(flagHasFlags | flagSendFlush | flagSendFUA)
	if i.ReadOnly {
		f |= flagReadOnly
	} else {
		f |= flagSendTrim | flagSendWriteZeroes | flagSendFastZero
	}
	if i.MultiConn {
		f |= flagMultiConn
	}
	if structured {
		f |= flagSendDF
	}
	return f
}

// putSimple writes the header of a simple reply. For a READ, the data follows it:
//
//	| magic 4 | error 4 | cookie 8 | data |
func putSimple(b []byte, cookie uint64, errno uint32) {
	binary.BigEndian.PutUint32(b, magicSimple)
	binary.BigEndian.PutUint32(b[4:], errno)
	binary.BigEndian.PutUint64(b[8:], cookie)
}

// putChunk writes the header of a structured reply with n bytes of payload. Every reply consists of
// a single chunk:
//
//	| magic 4 | flags 2 | type 2 | cookie 8 | length 4 | payload |
func putChunk(b []byte, kind uint16, cookie uint64, n int) {
	binary.BigEndian.PutUint32(b, magicChunk)
	binary.BigEndian.PutUint16(b[4:], chunkDone)
	binary.BigEndian.PutUint16(b[6:], kind)
	binary.BigEndian.PutUint64(b[8:], cookie)
	binary.BigEndian.PutUint32(b[16:], uint32(n))
}

// putData writes the header of a data chunk, which is the only chunk in the reply to a READ:
//
//	| chunk 20 | offset 8 | data n |
func putData(b []byte, cookie, offset uint64, n int) {
	putChunk(b, chunkData, cookie, 8+n)
	binary.BigEndian.PutUint64(b[chunkBytes:], offset)
}

// putError writes an error chunk:
//
//	| chunk 20 | error 4 | message length 2: 0 |
func putError(b []byte, cookie uint64, errno uint32) {
	putChunk(b, chunkError, cookie, 6)
	binary.BigEndian.PutUint32(b[chunkBytes:], errno)
	binary.BigEndian.PutUint16(b[chunkBytes+4:], 0)
}
