// A library that ../amx.go preloads into the user-mode kernel. It pads the registers that the kernel
// passes to ptrace with zeros, to the size of the host's XSAVE area.
#define _GNU_SOURCE
#include <cpuid.h>
#include <dlfcn.h>
#include <elf.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <sys/uio.h>

// From <sys/ptrace.h>, which declares ptrace with a variable number of arguments.
enum { SETREGSET = 0x4205 };

static long (*real_ptrace)(int, pid_t, void *, void *);

// One buffer is enough, because the kernel has one CPU. Its stacks are too small for it.
static struct iovec padded;

__attribute__((constructor)) static void prepare(void)
{
	unsigned int eax, size, ecx, edx;

	__cpuid_count(0xd, 0, eax, size, ecx, edx);
	padded = (struct iovec){calloc(1, size), size};
	real_ptrace = dlsym(RTLD_NEXT, "ptrace");
	if (!padded.iov_base || !real_ptrace)
		abort();
}

long ptrace(int request, pid_t pid, void *address, void *data)
{
	struct iovec *given = data;

	if (request == SETREGSET && address == (void *)NT_X86_XSTATE && given->iov_len < padded.iov_len) {
		memcpy(padded.iov_base, given->iov_base, given->iov_len);
		data = &padded;
	}
	return real_ptrace(request, pid, address, data);
}
