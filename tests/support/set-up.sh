# shellcheck shell=bash disable=SC2154
# Installs what the wanted parts of tests/run need. That script sources this file, and defines `parts`, `cache` and `logs`.

# command-or-test, Debian package
needed() {
  cat <<'TOOLS'
cc gcc
c++ g++
make make
pkg-config pkg-config
flock util-linux
openssl openssl
python3 python3
TOOLS
  if wanted lint; then echo shellcheck shellcheck; fi
  if any_wanted cluster quiet; then echo curl curl; fi
  if any_wanted cluster compat gateways quiet; then echo mosquitto_pub mosquitto-clients; fi
  if wanted deploy; then printf '%s\n' 'dpkg-shlibdeps dpkg-dev' 'busybox busybox' 'nc.openbsd netcat-openbsd'; fi
  if wanted console; then printf '%s\n' "${CHROMIUM:-chromium} chromium" 'npm npm'; fi
  if wanted gateways; then printf '%s\n' "${CHROMIUM:-chromium} chromium" 'curl curl' 'mosquitto_pub mosquitto-clients' 'venv python3-venv'; fi
  if wanted gateways; then printf '%s\n' '/usr/sbin/mosquitto mosquitto' 'npm npm'; fi
  if any_wanted schemas serializers; then echo venv python3-venv; fi
  if wanted schemas; then printf '%s\n' 'javac default-jdk-headless' 'mvn maven'; fi
  if wanted serializers; then echo npm npm; fi
  if wanted power-cuts; then printf '%s\n' 'mkfs.ext4 e2fsprogs' 'mkfs.xfs xfsprogs' 'mkfs.btrfs btrfs-progs' 'venv python3-venv'; fi
  if wanted stores; then echo npm npm; fi
  if wanted_old_kafka; then printf '%s\n' 'java default-jdk-headless' 'mvn maven'; fi
  if any_wanted matrix quiet; then printf '%s\n' 'java default-jdk-headless' 'javac default-jdk-headless' 'mvn maven' 'npm npm'; fi
  if any_wanted lint console deploy compat golden clients matrix stores quiet; then
    echo venv python3-venv
  fi
  if any_wanted deploy compat golden clients quiet; then
    cat <<'TOOLS'
java default-jdk-headless
javac default-jdk-headless
mvn maven
kcat kcat
kinit krb5-user
/usr/sbin/krb5kdc krb5-kdc
/usr/sbin/kadmin.local krb5-admin-server
sasl-gssapi libsasl2-modules-gssapi-mit
python-gssapi python3-gssapi
TOOLS
  fi
}
has() {
  case $1 in
    venv) python3 -c 'import venv, ensurepip' 2>/dev/null ;;
    python-gssapi) /usr/bin/python3 -c 'import gssapi' 2>/dev/null ;;
    sasl-gssapi) [[ -n $(find /usr/lib* -maxdepth 3 -name 'libgssapiv2.so*' 2>/dev/null) ]] ;;
    *) command -v "$1" >/dev/null ;;
  esac
}
can_install() { ((EUID == 0)) && has apt-get; }
install_packages() {
  say "installing $*"
  export DEBIAN_FRONTEND=noninteractive
  { apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"; } >"$logs/apt.out" 2>&1 ||
    { tail -n 20 "$logs/apt.out" >&2; return 1; }
}
missing_packages() { # PART...
  local parts=("$@") tool package
  while read -r tool package; do has "$tool" || echo "$package"; done < <(needed) | sort -u | xargs
}
# Counts a failure, and takes parts out of this run. The other parts go on.
give_up() { # WHY PART...
  local why=$1 part kept=() lost=()
  shift
  for part in "${parts[@]}"; do
    if [[ " $* " == *" $part "* ]]; then lost+=("$part"); else kept+=("$part"); fi
  done
  parts=("${kept[@]}")
  fail "not run: ${lost[*]}; $why"
}
any_wanted() {
  local part
  for part; do wanted "$part" && return; done
}
set_up_packages() {
  local part missing packages
  read -ra packages < <(missing_packages "${parts[@]}")
  ((${#packages[@]})) || return 0
  if can_install; then install_packages "${packages[@]}"; fi
  for part in "${parts[@]}"; do
    missing=$(missing_packages "$part")
    [[ -z $missing ]] || give_up "run as root: apt-get install $missing" "$part"
  done
}
# In a container even root may lack these rights, so they are tried.
can_mount() {
  local folder status
  folder=$(mktemp -d)
  mount -t tmpfs -o size=64k none "$folder" 2>/dev/null && umount -l "$folder"
  status=$?
  rmdir "$folder"
  return "$status"
}
can_make_containers() { ((EUID == 0)) && unshare --net --mount --uts --pid --fork true 2>/dev/null; }
name_what_needs_root() {
  local needs="needs root (in a container: --privileged)" rest="will fail, and the rest runs"
  if any_wanted cluster quiet && ! can_mount; then
    echo "tests/run: the part cluster $needs: its tests of full disks and of doctor mount a tmpfs and $rest"
  fi
  if any_wanted matrix quiet && ! can_mount; then
    echo "tests/run: the part matrix $needs: its scenarios with one broker or a full disk mount a tmpfs and $rest"
  fi
  if wanted deploy && ! can_make_containers; then
    echo "tests/run: the part deploy $needs: its starts of the image enter namespaces and $rest"
  fi
}
set_up_python() { # FOLDER REQUIREMENTS PART...
  local venv=$cache/$1 python=${venv_python:-python3} sum
  any_wanted "${@:3}" || return 0
  sum=$(cat "$2" <("$python" --version) | cksum)
  [[ ! -f $venv/.complete || $(<"$venv/.complete") != "$sum" ]] || return 0
  say "$2 into $venv"
  rm -rf "$venv"
  if "$python" -m venv "$venv" &&
    "$venv/bin/pip" install -q --no-compile --disable-pip-version-check --only-binary :all: -r "$2"; then
    echo "$sum" >"$venv/.complete"
  else
    give_up "pip could not install $2" "${@:3}"
  fi
}
# Debian 12 has Go 1.19, which is too old for franz-go. From 1.21 on, Go fetches the version that a module asks for.
has_go() { [[ -n $(go env GOTOOLCHAIN 2>/dev/null) ]]; }
set_up_go() {
  local offered
  PATH=$cache/go/bin:$PATH
  # The test programs have little to do, so compiling them costs more than running them.
  export CGO_ENABLED=0 GOFLAGS="${GOFLAGS-} '-gcflags=all=-N -l -dwarf=false' -ldflags=-w"
  has_go && return
  if has micromamba; then
    say "installing Go into $cache/go"
    micromamba create -q -y -p "$cache/go" -c conda-forge 'go-nocgo>=1.27'
  elif can_install && apt-get update -qq; then
    offered=$(LC_ALL=C apt-cache policy golang-go | sed -n 's/^ *Candidate: \([0-9]\)/\1/p')
    dpkg --compare-versions "$offered" ge 2:1.21 && install_packages golang-go
  fi
  hash -r
  has_go
}
# Compiling cargo-deny takes minutes, so it is the last choice.
set_up_deny() {
  PATH=$PATH:$cache/deny/bin
  has cargo-deny && return
  say "installing cargo-deny into $cache/deny"
  has micromamba && micromamba create -q -y -p "$cache/deny" -c conda-forge cargo-deny && return
  cargo install --locked --debug --root "$cache/deny" cargo-deny
}
# Debian's package is unpacked, not installed, since installing it starts a service.
set_up_prometheus() {
  local folder=$cache/prometheus package
  PATH=$PATH:$folder/usr/bin
  # From Debian 13 on, promtool is a package of its own.
  for package in prometheus promtool; do
    has "$package" && continue
    say "unpacking $package into $folder"
    mkdir -p "$folder"
    (cd "$folder" && { apt-get download -qq "$package" || { apt-get update -qq && apt-get download -qq "$package"; }; } &&
      dpkg-deb --extract "$package"_*.deb . && rm "$package"_*.deb) || return
  done
}
set_up_helm() {
  PATH=$PATH:$cache/helm/bin
  has helm && return
  say "installing Helm into $cache/helm"
  micromamba create -q -y -p "$cache/helm" -c conda-forge kubernetes-helm
}
set_up_stores() {
  if [[ ! -x $cache/seaweedfs/bin/weed ]]; then
    say "installing SeaweedFS into $cache/seaweedfs"
    micromamba create -q -y -p "$cache/seaweedfs" -c conda-forge seaweedfs || return
  fi
  [[ ! -x $cache/azurite/node_modules/.bin/azurite-blob ]] || return 0
  say "installing Azurite into $cache/azurite"
  npm install --prefix "$cache/azurite" --silent --no-audit --no-fund --ignore-scripts azurite@3.38.0
}
set_up_mqtt_js() {
  [[ ! -x $cache/mqtt-js/node_modules/.bin/mqtt ]] || return 0
  say "installing MQTT.js into $cache/mqtt-js"
  npm install --prefix "$cache/mqtt-js" --silent --no-audit --no-fund --ignore-scripts mqtt@5.18.1
}
set_up_serializers() {
  set_up_go || return
  [[ ! -d $cache/schemas-js/node_modules/@confluentinc/schemaregistry ]] || return 0
  say "installing Confluent's client for JavaScript into $cache/schemas-js"
  npm install --prefix "$cache/schemas-js" --silent --no-audit --no-fund --ignore-scripts @confluentinc/schemaregistry@1.10.1
}
# Maven uses Debian's Java; with -C a wrong checksum is an error.
set_up_jars() { # FOLDER POM
  local jars=$cache/$1 pom=$2 sum
  sum=$(cksum <"$pom")
  [[ ! -f $jars/.complete || $(<"$jars/.complete") != "$sum" ]] || return 0
  say "installing the jars of $pom into $jars"
  rm -rf "$jars"
  mvn -B -C -U -q -f "$pom" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies \
    -DincludeScope=runtime -DoutputDirectory="$(realpath -m "$jars")" </dev/null && echo "$sum" >"$jars/.complete"
}
# Kafka 2.1.1 runs on Java 8, which Debian lacks.
set_up_old_kafka() {
  if [[ ! -x $cache/java-8/bin/java ]]; then
    say "installing Java 8 into $cache/java-8"
    micromamba create -q -y -p "$cache/java-8" -c conda-forge openjdk=8 || return
  fi
  set_up_jars old-kafka tests/stores/pom.xml
}
# kafka-python 2.0 cannot be imported from Python 3.12 on.
set_up_old_python() {
  [[ ! -x $cache/python-3.11/bin/python ]] || return 0
  say "installing Python 3.11 into $cache/python-3.11"
  micromamba create -q -y -p "$cache/python-3.11" -c conda-forge python=3.11
}
# Gets all that the wanted parts need before the first of them runs, so that what is missing is said at once.
set_up() {
  local with_clients=(deploy compat golden clients quiet)
  # Maven only downloads, which needs no optimizing compiler.
  export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS-}"
  name_what_needs_root >&2
  has cargo || fail "cargo is missing: install a Rust toolchain (rustup.rs)"
  set_up_packages
  if any_wanted "${with_clients[@]}" matrix; then
    set_up_go || give_up "install Go 1.27 from go.dev/dl" "${with_clients[@]}" matrix
  fi
  has cargo || close
  if wanted deploy; then set_up_prometheus || give_up "install prometheus and promtool" deploy; fi
  if wanted deploy; then set_up_helm || give_up "install Helm, or micromamba to get it" deploy; fi
  if wanted stores; then set_up_stores || give_up "micromamba and npm must install seaweedfs and azurite" stores; fi
  if wanted_old_kafka; then set_up_old_kafka || give_up "micromamba and Maven must install Java 8 and Kafka 2.1.1" stores; fi
  if wanted gateways; then set_up_mqtt_js || give_up "npm must install mqtt" gateways; fi
  set_up_python lint-venv tests/support/lint-requirements.txt lint console gateways schemas
  set_up_python gateways-venv tests/gateways/requirements.txt gateways
  if wanted serializers; then set_up_serializers || give_up "it needs Go, and npm must install @confluentinc/schemaregistry" serializers; fi
  if wanted schemas; then set_up_jars avro tests/schemas/avro/pom.xml || give_up "Maven must install Apache Avro" schemas; fi
  set_up_python schemas-venv tests/schemas/requirements.txt schemas serializers
  set_up_python console-venv tests/console/requirements.txt console
  set_up_python venv tests/compat/requirements.txt "${with_clients[@]}" stores power-cuts
  set_up_python matrix-venv tests/compat/matrix/drivers/requirements.txt matrix quiet
  if any_wanted matrix quiet; then set_up_old_python || give_up "micromamba must install Python 3.11" matrix quiet; fi
  venv_python=$cache/python-3.11/bin/python set_up_python matrix-old-venv tests/compat/matrix/drivers/requirements-old.txt matrix quiet
  if any_wanted "${with_clients[@]}"; then export MILLRACE_TEST_PYTHON=$cache/venv/bin/python; fi
  if any_wanted "${with_clients[@]}" matrix; then
    step kafka-jars tests/compat/kit/fetch || give_up "Kafka's jars are missing" "${with_clients[@]}" matrix
  fi
  if wanted lint; then set_up_deny || fail "cargo-deny could not be installed, so licences are not checked"; fi
}
