# The scripts of this directory share these definitions. $KUBE is the cluster's directory.
scripts=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
# The control plane and the name server have this address, on the bridge of all pods.
gateway=10.244.0.1
services=10.96.0.0/16

# await COMMAND... repeats a command until it succeeds, for up to three minutes.
await() {
	local deadline=$((SECONDS + 180))
	until "$@" &>/dev/null; do
		((SECONDS < deadline)) || { echo "timed out: $*" >&2; return 1; }
		sleep 1
	done
}

# daemon NAME COMMAND... starts a process that ends with its PID namespace.
daemon() { "${@:2}" &>"$KUBE/$1.log" & }

# own_cgroups prints this process's directory in each hierarchy.
own_cgroups() { awk -F: '$2 { sub("name=", "", $2); print "/sys/fs/cgroup/" $2 $3 }' /proc/self/cgroup; }

# isolated NAME [FLAG...] COMMAND... runs a command in new namespaces, and in new cgroups below the caller's.
isolated() (
	for parent in $(own_cgroups); do
		mkdir "$parent/$1" || exit
		[ ! -e "$parent/cpuset.cpus" ] || cp "$parent"/cpuset.{cpus,mems} "$parent/$1"
		echo $BASHPID >"$parent/$1/cgroup.procs" || exit
	done
	exec unshare --mount --pid --cgroup --uts --ipc --kill-child --mount-proc "${@:2}"
)

# hide_host leaves an isolated command only its own cgroups, sockets and network settings to change.
hide_host() {
	[ $$ = 1 ] || { echo "run with-cluster instead of this script" >&2; exit 2; }
	umount --lazy /sys
	mount -t sysfs -o ro sysfs /sys
	mount -t tmpfs tmpfs /sys/fs/cgroup
	for controllers in $(cut -d: -f2 /proc/self/cgroup); do
		mount --mkdir -t cgroup -o "${controllers/name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
	done
	mount -t tmpfs tmpfs /run
	for path in /proc/sys /proc/sys/net; do mount --bind $path $path; done
	mount -o remount,bind,ro /proc/sys
}
