// Holds the namespaces of a pod: it sleeps, reaps children and exits on SIGINT or SIGTERM.
#include <signal.h>
#include <unistd.h>

static void quit(int signal) {
	(void)signal;
	_exit(0);
}

int main(void) {
	signal(SIGINT, quit);
	signal(SIGTERM, quit);
	signal(SIGCHLD, SIG_IGN);
	for (;;) pause();
}
