# teammate.sh SCRIPT: runs a script in a clone of the project $HERE/shop, as a user who is not root and sees neither
# Writ's source nor the author's home. It needs a mount namespace of its own. $RUNTIME is the program of the language,
# and $WRIT_PACKAGE a package or nothing.
set -euo pipefail
cd "$HERE/shop"
git init -q
git add -A
git -c user.name=test -c user.email=test@example.com commit -qm first
if git grep -lF -e "$HERE" -e "\"$TREE\""; then exit 1; fi

mount -t tmpfs -o mode=755 teammate /mnt
mkdir /mnt/{home,runtime,bin,modules,compiled}
git clone -q . /mnt/home/shop
mount --bind "$(dirname "$(realpath "$RUNTIME")")/.." /mnt/runtime
for tool in sh bash env git sed seq xargs sleep; do ln -s "$(type -P $tool)" /mnt/bin; done

if [ -e go.mod ]; then # the teammate can read Go's caches, or would download and compile every dependency
	go mod download
	mount --bind "$(go env GOMODCACHE)" /mnt/modules
	mount --bind "$(go env GOCACHE)" /mnt/compiled
	mkdir /mnt/home/cache
	cp -Rs /mnt/compiled/?? /mnt/home/cache
	export GOMODCACHE=/mnt/modules GOCACHE=/mnt/home/cache GOROOT=/mnt/runtime GOFLAGS="${GOFLAGS-} -vet=off"
else
	install -m 644 "$WRIT_PACKAGE" /mnt
	export WRIT_PACKAGE=/mnt/${WRIT_PACKAGE##*/}
	npm_config_registry=$(npm config get registry)
	export npm_config_registry npm_config_audit=false npm_config_update_notifier=false
	export OPENSSL_CONF=/mnt/runtime/ssl/openssl.cnf # its default is below the author's home
fi

chown -hR 65534 /mnt/home
cd /mnt/home/shop
mount -t tmpfs -o mode=0 hidden "$TREE"
exec setpriv --reuid 65534 --regid 65534 --clear-groups \
	env -u WRIT_BINARY HOME=/mnt/home TMPDIR=/mnt/home PATH=/mnt/runtime/bin:/mnt/bin bash -euo pipefail -c "$1"
