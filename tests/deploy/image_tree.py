"""The image's file tree, and containers of it without Docker. Needs root, BusyBox and netcat."""
import contextlib, json, os, re, shutil, signal, subprocess, tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import processes
from processes import until

TOP = Path(processes.TOP)
BINARY = "usr/local/bin/millrace"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LIMIT_SECONDS = 60

# The first process of the namespaces. When its input closes, the kernel ends all the others.
INIT = """
busybox hostname kafka
busybox ip link set lo up
mkdir -p proc dev
mount -t proc proc proc
ln -s /proc/self/fd dev/fd
for device in dev/null dev/urandom; do touch $device; mount --bind /$device $device; done
for volume; do mount --bind ".$volume" ".$volume"; done
echo ready
exec cat
"""


def instructions(name: str) -> list[str]:
    """The arguments of the Dockerfile's instructions of this name."""
    return re.findall(rf"^{name} (.*)", (TOP / "Dockerfile").read_text(), re.MULTILINE)


class Container:
    """Has its own files, processes and loopback network. Its host name is `kafka`."""

    def __init__(self, root: Path, pid: int, variables: dict[str, str]) -> None:
        self.root, self.pid = root, pid
        self.user = instructions("USER")[0]
        image = dict(pair.split("=") for line in instructions("ENV") for pair in line.split())
        self.variables = {"PATH": PATH, "HOSTNAME": "kafka"} | image | variables
        self.log_file = root.with_name("log")
        self.log_file.touch()
        self.processes: list[subprocess.Popen] = []

    def inside(self, command: Sequence[str]) -> list[str]:
        """The command line that runs `command` here."""
        return ["nsenter", f"--target={self.pid}", "--net", "--mount", "--uts",
                f"--pid=/proc/{self.pid}/ns/pid_for_children",
                "chroot", f"--userspec={self.user}", str(self.root), *command]

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Puts a file there in one step, owned by root, as `docker cp` does."""
        draft, target = self.root.with_name("draft"), self.root / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        draft.write_text(text)
        draft.chmod(mode)
        draft.rename(target)

    def start(self, command: Sequence[str] = (), entrypoint: Sequence[str] = ()) -> None:
        """Starts the main process, as `docker run` does."""
        words = [*(entrypoint or json.loads(instructions("ENTRYPOINT")[0])),
                 *(command or json.loads(instructions("CMD")[0]))]
        self.log_file.unlink()
        with self.log_file.open("w") as log:
            self.processes.append(subprocess.Popen(
                self.inside(words), env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def log(self) -> str:
        return self.log_file.read_text()

    def wait_for(self, pattern: str) -> None:
        """Waits until the main process has logged this."""
        def is_logged() -> bool:
            has_ended = self.processes[-1].poll() is not None
            is_there = bool(re.search(pattern, self.log()))
            assert is_there or not has_ended, f"the log has no {pattern}"
            return is_there

        until(f"the log has {pattern}", is_logged, LIMIT_SECONDS, pause=0.02)

    def run(self, command: Sequence[str], stdin: str = "", exit_code: int = 0) -> str:
        """Runs a command, as `docker exec` does. Returns its output, with errors if it is to fail."""
        done = subprocess.run(self.inside(command), env=self.variables, input=stdin, text=True,
                              capture_output=True, timeout=LIMIT_SECONDS)
        assert done.returncode == exit_code, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + (done.stderr if exit_code else "")

    def stop(self) -> int:
        """Sends SIGTERM to the main process. Returns its exit code."""
        nsenter = self.processes[-1]
        for status in Path("/proc").glob("[0-9]*/status"):
            with contextlib.suppress(OSError):
                if f"\nPPid:\t{nsenter.pid}\n" in status.read_text(errors="replace"):
                    os.kill(int(status.parent.name), signal.SIGTERM)
        return nsenter.wait(LIMIT_SECONDS)


class Tree:
    """The files of the image in `folder`, made by the scripts that the Dockerfile runs."""

    def __init__(self, folder: str | Path, binary: str | Path) -> None:
        self.folder = Path(folder)
        self.root, self.binary = self.folder / "image", self.folder / "image-binary"
        subprocess.run([TOP / "deploy/image/collect-root", self.root], check=True)
        shutil.copy(binary, self.binary)
        subprocess.run([TOP / "deploy/image/add-kafka-layout", self.root, binary], check=True)
        # These are the licences of this machine's packages, which would slow each copy.
        shutil.rmtree(self.root / "usr/share/doc", ignore_errors=True)
        (self.root / BINARY).parent.mkdir(parents=True)
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n127.0.0.2 kafka\n")

    @contextlib.contextmanager
    def container(self, variables: dict[str, str], volumes: Sequence[str] = ()) -> Iterator[Container]:
        """A new container, in which the folders `volumes` are mount points."""
        with tempfile.TemporaryDirectory(dir=self.folder) as folder:
            root = Path(folder) / "root"
            subprocess.run(["cp", "-a", self.root, root], check=True)
            os.link(self.binary, root / BINARY)
            init = subprocess.Popen(
                ["unshare", "--net", "--mount", "--uts", "--pid", "--kill-child", "sh", "-ec", INIT, "init",
                 *instructions("VOLUME"), *volumes], cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            container = Container(root, init.pid, variables)
            try:
                assert init.stdout and init.stdout.readline(), "cannot create namespaces; this needs root"
                yield container
            except Exception as error:
                error.add_note(container.log())
                raise
            finally:
                init.communicate()
                for process in container.processes:
                    process.wait()
