// Preloaded into a program, this adds seconds to its wall clock. The file that SHIFTED_CLOCK names has their number, as
// 64 bits in the machine's byte order. It is mapped, so a change takes effect at once. Monotonic clocks stay as they are.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *shift;
static int (*real)(clockid_t, struct timespec *);

__attribute__((constructor)) static void open_shift(void) {
	const char *path = getenv("SHIFTED_CLOCK");
	int file = path ? open(path, O_RDONLY) : -1;
	if (file < 0) return;
	void *mapped = mmap(NULL, sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
	if (mapped != MAP_FAILED) shift = mapped;
	close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
	if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
	int result = real(clock, time);
	if (result == 0 && shift && clock == CLOCK_REALTIME) time->tv_sec += *shift;
	return result;
}
