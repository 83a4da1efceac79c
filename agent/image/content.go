package image

import "strings"

// HeadBytes is how much of a file ContentOf needs.
const HeadBytes = 512

// Content is the format of a file according to its first bytes. The zero value stands for a raw
// image, and for every format that is not recognized.
type Content struct {
	Format       string // as qemu-img names it, or the name of a compression
	Decompressor string // for a compressed file, the command that writes its content to a pipe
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
		{0, "\x1f\x8b\x08", Content{"gzip", "zcat"}},
		{0, "\xfd7zXZ\x00", Content{"xz", "xzcat"}},
		{0, "\x28\xb5\x2f\xfd", Content{"zstd", "zstdcat"}},
		{4, "1AY&SY", Content{"bzip2", "bzcat"}},
	} {
		if len(head) > s.offset && strings.HasPrefix(string(head[s.offset:]), s.magic) {
			return s.Content
		}
	}
	return Content{}
}
