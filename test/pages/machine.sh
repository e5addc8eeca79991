# machine.sh NAME SHARED WRIT DIRECTORY...: makes a machine out of the namespaces that it runs in,
# and becomes the reader's shell there, which takes its commands from standard input.
# SHARED is /pages on the machine, with the program WRIT in it; the DIRECTORIES are its own and
# empty. All else is seen as on the machine of the test. Nothing of it outlives this process.
set -euo pipefail
name=$1 shared=$2 writ=$3
shift 3
root=$shared/root

mount --make-rprivate /
echo "$name" >/proc/sys/kernel/hostname
ip link set lo up
mkdir "$root"
mount -t tmpfs "$name" "$root"
mount --make-unbindable "$root" # else /tmp would be seen with the machine in it
(cd "$root" && mkdir pages proc "$@")
mount --bind "$shared" "$root/pages"
touch "$shared/writ"
mount --bind "$writ" "$root/pages/writ"
mount -t proc proc "$root/proc"
for path in /*; do
	if [ -L "$path" ]; then
		cp -P "$path" "$root$path"
	elif [ -d "$path" ] && [ ! -e "$root$path" ]; then
		mkdir "$root$path"
		mount --rbind "$path" "$root$path"
	fi
done
mount --make-private "$root"
[ ! -e "$shared/hosts" ] || mount --bind "$shared/hosts" "$root/etc/hosts"
exec chroot "$root" bash --norc --noprofile
