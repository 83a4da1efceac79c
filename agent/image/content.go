package image

import "strings"

// HeadBytes is how much of a file ContentOf needs.
const HeadBytes = 512

// Content is the format of a file according to its first bytes. The zero value stands for a raw
// image, and for every format that is not recognized.
type Content struct {
	Format       string // as qemu-img names it, or the name of a compression or an archive
	Decompressor string // for a compressed file, the command that writes its content to a pipe
	Unpacker     string // for an archive, the command that extracts its files
}

// ContentOf recognizes the formats that people mistake for raw images.
func ContentOf(head []byte) Content {
	for _, s := range []struct {
		offset int
		magic  string
		Content
	}{
		{0, "QFI\xfb", Content{Format: "qcow2"}},
		{0, "QED\x00", Content{Format: "qed"}},
		{0, "KDMV", Content{Format: "vmdk"}},
		{0, "COWD", Content{Format: "vmdk"}},
		{0, "# Disk DescriptorFile", Content{Format: "vmdk"}},
		{0, "vhdxfile", Content{Format: "vhdx"}},
		{0, "conectix", Content{Format: "vpc"}},
		{64, "\x7f\x10\xda\xbe", Content{Format: "vdi"}},
		{0, "\x1f\x8b\x08", Content{Format: "gzip", Decompressor: "zcat"}},
		{0, "\xfd7zXZ\x00", Content{Format: "xz", Decompressor: "xzcat"}},
		{0, "\x28\xb5\x2f\xfd", Content{Format: "zstd", Decompressor: "zstdcat"}},
		{4, "1AY&SY", Content{Format: "bzip2", Decompressor: "bzcat"}},
		{0, "\x89LZO\x00\r\n\x1a\n", Content{Format: "lzop", Decompressor: "lzop -dc"}},
		{257, "ustar", Content{Format: "tar", Unpacker: "tar -xf FILE"}}, // also an OVA
		{0, "PK\x03\x04", Content{Format: "zip", Unpacker: "unzip FILE"}},
		{0, "7z\xbc\xaf\x27\x1c", Content{Format: "7z", Unpacker: "7z x FILE"}},
		{0, "VMA\x00", Content{Format: "vma", Unpacker: "vma extract FILE DIRECTORY"}},
	} {
		if len(head) > s.offset && strings.HasPrefix(string(head[s.offset:]), s.magic) {
			return s.Content
		}
	}
	return Content{}
}
