// A broken release of chatd: it passes --check-config and then fails to start.
#include <stdio.h>
#include <string.h>

int main(int argc, char **argv) {
	for (int i = 1; i < argc; i++) {
		if (strcmp(argv[i], "--check-config") == 0) return 0;
	}
	fputs("this image crashes on purpose\n", stderr);
	return 1;
}
