// Preloaded into a broker. While the file $FAULTS/clock-PID exists, its wall clock is ten and a half
// minutes ahead. While $FAULTS/disk-PID exists, the syncs of its logs are slow. While
// $FAULTS/all-syncs-PID exists, every sync takes 150 ms. While
// $FAULTS/metadata-PID exists, the syncs of its metadata log stand still. While
// $FAULTS/denied-PID or $FAULTS/down-PID exists, no file in a folder named store can be opened.
#define _GNU_SOURCE
#include <errno.h>
#include <linux/fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int is_planted(const char *fault) {
  char path[4096];
  int saved = errno;
  snprintf(path, sizeof path, "%s/%s-%d", getenv("FAULTS"), fault, getpid());
  int exists = access(path, F_OK) == 0;
  errno = saved;
  return exists;
}

static int slow_sync(long call, int file) {
  char thread[16] = "";
  prctl(PR_GET_NAME, thread);
  if (strstr(thread, "log-writer") && is_planted("disk")) usleep(110 * 1000);
  if (is_planted("all-syncs")) usleep(150 * 1000);
  while (strstr(thread, "quorum-log") && is_planted("metadata")) usleep(10 * 1000);
  return syscall(call, file);
}

int fdatasync(int file) { return slow_sync(SYS_fdatasync, file); }

int open64(const char *path, int flags, int mode) {
  if (strstr(path, "/store/") && (is_planted("denied") || is_planted("down"))) {
    errno = is_planted("denied") ? EACCES : EIO;
    return -1;
  }
  return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (clock == CLOCK_REALTIME && is_planted("clock")) time->tv_sec += 630;
  return result;
}
