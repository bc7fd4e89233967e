/* Preloaded into a process, this adds an offset to its wall clock, which a test may change at any time.
 *
 * The offset is a native-endian 64-bit number of seconds, in the file that CLOCK_OFFSET_FILE names. The file is mapped:
 * overwrite its eight bytes in place, and never truncate or replace it. Without the file the clock is not moved. */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset_s;

__attribute__((constructor)) static void map_offset(void) {
    const char *path = getenv("CLOCK_OFFSET_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) {
        return;
    }

    void *mapped = mmap(NULL, sizeof *offset_s, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) {
        offset_s = mapped;
    }
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = (int)syscall(SYS_clock_gettime, clock, now);
    if (!failed && clock == CLOCK_REALTIME && offset_s) {
        now->tv_sec += *offset_s;
    }
    return failed;
}
