"""Measures the figures of docs/reference/measurements.md, Millrace's and stock Kafka's in turn, and prints them as Markdown:

    tests/run figures all [PART ...] --rounds 3 --out FOLDER

The parts are beside-kafka, transactions, groups, queues, security, log-life and commands. All but the last are scripts of
their own too, with the same options and a --help. The first three share one cluster of each system, and faults come last on it.
The figures of the image need Docker, and come from `tests/run image figures`.

    --out FOLDER     gets figures.jsonl and tables.md after each figure; by default a new folder in TMPDIR.
                     A further run of the same binary adds to them, and --rounds 0 only prints the tables
    --rounds 1       after a warm-up, the systems take turns round by round, while the others' clusters are idle
    --systems LIST   of kafka, millrace, millrace-page-cache, kafka-fsync, millrace-encrypted, and millrace-old with its
                     binary in MILLRACE_OLD_BIN. Without it the first two run, and the third too, except for transactions,
                     starts, handshakes and faults
    --slow-disks fs=ext4[,flush_us=1000,...]
                     gives each broker an emulated network disk with these settings of tests/support/slow-disk.
                     That needs root, FUSE, a C compiler and 12 GiB of memory
    --warm-up 900    seconds after which the first warm-up of three brokers begins no further pass.
                     Every other warm-up gets a third
    --seconds 5      of a measured phase; some take a multiple or a half
    --limit 300      seconds that a workload may take beyond --warm-up
    --gb 0.5   --partitions 1000   --connections 2000   --groups 1000   --commits 1000000   --ids 10000   --acls 10000

A warm-up repeats the loads of a table until the compilers of all JVMs together take less than 0.08 cores. A remark below
the table says whether they did. Other remarks name figures during which compilers or other programs took CPU.
A workload that fails gets a remark too, leaves its brokers' logs in FOLDER, and makes the exit status 1.

It needs an idle machine, Java 25, Maven for Kafka's jars, Go, openssl, and 25 GB of disk in TMPDIR.
Kafka is the release of tests/compat/pom.xml, unless MILLRACE_TEST_KAFKA_JARS names the folder libs of another.
"""
import beside_kafka, command_starts, groups, log_life, queues, security, transactions
from harness.runner import MILLRACE_ALONE, Run, Workload, main


def commands(run: Run) -> None:
    server = command_starts.prepare(run.cluster.brokers[0])
    medians = [command_starts.median_ms(line.format(server)) for line in command_starts.QUESTIONS]
    run.note(f"{len(medians)} commands that ask a broker, median of {command_starts.RUNS} runs",
             {"the quickest, ms": min(medians), "the slowest, ms": max(medians)})


PARTS = {
    "beside-kafka": beside_kafka.WORKLOADS,
    "transactions": transactions.WORKLOADS,
    "groups": groups.WORKLOADS,
    "queues": queues.WORKLOADS,
    "security": security.WORKLOADS,
    "log-life": log_life.WORKLOADS,
    "commands": [Workload("commands", "Commands", commands, None, MILLRACE_ALONE, log_life.OneBroker, needs_new_cluster=True)],
}

if __name__ == "__main__":
    main(__doc__, PARTS)
