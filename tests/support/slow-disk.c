/* The server of slow-disk: a FUSE file in memory that delays its requests. The script describes the model. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { LATENCY, FLUSH, IOPS, RATE, BURST, WRITES, WRITTEN, READS, READ, FLUSHES, SERIAL, BUSY, VALUES };
static const char *names[] = {"latency_us", "flush_us", "iops", "mb_per_s", "burst_us", "writes", "written_bytes",
                              "reads", "read_bytes", "flushes", "serial", "busy_us"};
enum { MOST_BYTES = 256 << 10, MOST_WAITING = 1024 };
struct request { long due, chain; struct fuse_in_header in; unsigned long offset; unsigned size; };
static struct request waiting[MOST_WAITING];
static volatile long *value;
static char *disk;
static int fuse, count;

static void die(const char *what) { perror(what); exit(1); }
static long max(long a, long b) { return a > b ? a : b; }
static long now(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec * 1000000000L + t.tv_nsec; }

static void reply(struct fuse_in_header *in, int error, void *body, size_t size) {
  struct fuse_out_header out = {sizeof out + size, -error, in->unique};
  struct iovec parts[] = {{&out, sizeof out}, {body, size}};
  if (writev(fuse, parts, 2) < 0 && errno != ENOENT) die("reply");
}

static void finish(struct request *r) {
  struct fuse_write_out written = {.size = r->size};
  value[SERIAL] = max(value[SERIAL], r->chain);
  if (r->in.opcode == FUSE_WRITE) reply(&r->in, 0, &written, sizeof written);
  else reply(&r->in, 0, disk + r->offset, r->size);
}

static long busy_since;
static void delay(struct fuse_in_header *in, unsigned long offset, unsigned size) {
  static long next_io, next_byte;
  long at = now(), due = at + value[FLUSH] * 1000;
  if (in->opcode != FUSE_FSYNC) {
    next_io = max(next_io, at - value[BURST] * 1000) + 1000000000L / value[IOPS];
    next_byte = max(next_byte, at - value[BURST] * 1000) + size * 1000L / value[RATE];
    due = max(at, max(next_io, next_byte)) + value[LATENCY] * 1000 + size;
  }
  if (count == 0) busy_since = at;
  waiting[count++] = (struct request){due, value[SERIAL] + 1, *in, offset, size};
}

static void handle(struct fuse_in_header *in, unsigned long size) {
  struct fuse_write_in *io = (void *)(in + 1); /* A read has its offset and size at the same places. */
  int is_io = in->opcode == FUSE_READ || in->opcode == FUSE_WRITE;
  if (is_io && io->offset + io->size > size) return reply(in, EIO, 0, 0);
  switch (in->opcode) {
  case FUSE_INIT: {
    struct fuse_init_out out = {.major = 7, .minor = 31, .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
      .max_background = 512, .congestion_threshold = 512, .max_write = MOST_BYTES, .max_pages = 256};
    return reply(in, 0, &out, sizeof out);
  }
  case FUSE_GETATTR: {
    struct fuse_attr_out out = {.attr_valid = 1 << 30, .attr = {.ino = 1, .size = size, .mode = S_IFREG | 0600, .nlink = 1}};
    return reply(in, 0, &out, sizeof out);
  }
  case FUSE_OPEN: { struct fuse_open_out out = {0}; return reply(in, 0, &out, sizeof out); }
  case FUSE_STATFS: { struct fuse_statfs_out out = {.st.bsize = 4096}; return reply(in, 0, &out, sizeof out); }
  case FUSE_RELEASE: case FUSE_FLUSH: return reply(in, 0, 0, 0);
  case FUSE_FORGET: case FUSE_BATCH_FORGET: case FUSE_INTERRUPT: return;
  case FUSE_FSYNC:
    value[FLUSHES]++;
    return value[FLUSH] ? delay(in, 0, 0) : reply(in, 0, 0, 0);
  case FUSE_READ:
    value[READS]++, value[READ] += io->size;
    return delay(in, io->offset, io->size);
  case FUSE_WRITE:
    value[WRITES]++, value[WRITTEN] += io->size;
    delay(in, io->offset, io->size);
    memcpy(disk + io->offset, io + 1, io->size);
    return;
  default: return reply(in, ENOSYS, 0, 0);
  }
}

static void serve(const char *file, unsigned long size) {
  static char buffer[MOST_BYTES + 8192] __attribute__((aligned(4096)));
  char options[99];
  disk = mmap(0, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (disk == MAP_FAILED) die("mmap");
  madvise(disk, size, MADV_HUGEPAGE);
  for (unsigned long at = 0; at < size; at += 4096) disk[at] = 0; /* A first touch would delay a request. */
  if ((fuse = open("/dev/fuse", O_RDWR | O_NONBLOCK)) < 0) die("/dev/fuse");
  sprintf(options, "fd=%d,rootmode=100000,user_id=0,group_id=0,allow_other", fuse);
  if (mount("slow-disk", file, "fuse", MS_NOSUID | MS_NODEV, options)) die("mount");
  prctl(PR_SET_TIMERSLACK, 1);
  sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){1}); /* A disk does not wait for a core. */
  for (;;) {
    long at = now(), next = at + 1000000000L - 1;
    for (int i = 0; i < count; i++) {
      if (waiting[i].due > at) { if (waiting[i].due < next) next = waiting[i].due; continue; }
      finish(&waiting[i]);
      waiting[i--] = waiting[--count];
      if (count == 0) value[BUSY] += (at - busy_since) / 1000;
    }
    struct pollfd readable = {fuse, POLLIN};
    if (ppoll(&readable, 1, &(struct timespec){0, max(0, next - now())}, 0) <= 0) continue;
    if (read(fuse, buffer, sizeof buffer) > 0) handle((void *)buffer, size);
    else if (errno == ENODEV) return;
  }
}

int main(int argc, char **argv) { /* VALUES_FILE set NAME=VALUE... | stats | serve FILE MIB */
  int values = open(argv[1], O_RDWR | O_CREAT, 0600);
  if (values < 0 || ftruncate(values, 4096)) die(argv[1]);
  value = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, values, 0);
  if (!strcmp(argv[2], "serve")) serve(argv[3], atol(argv[4]) << 20);
  else if (!strcmp(argv[2], "stats"))
    for (int i = 0; i < VALUES; i++) printf("%s\"%s\": %ld%s", i ? ", " : "{", names[i], value[i], i == VALUES - 1 ? "}\n" : "");
  else for (int a = 3; a < argc; a++) {
    char *name = strtok(argv[a], "="), *number = strtok(0, "");
    int i = 0;
    while (i <= BURST && strcmp(name, names[i])) i++;
    if (i > BURST || !number || atol(number) < (i == IOPS || i == RATE)) return fprintf(stderr, "bad setting: %s\n", name), 2;
    value[i] = atol(number);
  }
}
