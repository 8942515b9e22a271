// `cargo xtask stress` preloads this library. It delays 12 % of chatd's syncs by 60 to 260 ms, as a busy disk does.
#define _GNU_SOURCE
#include <errno.h>
#include <string.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delayed(long call, int file) {
	unsigned draws[2];
	int is_chatd = strcmp(program_invocation_short_name, "chatd") == 0;
	if (is_chatd && getrandom(draws, sizeof draws, 0) == sizeof draws && draws[0] % 100 < 12)
		usleep(1000 * (60 + draws[1] % 201));
	return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }
int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
