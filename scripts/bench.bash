# shellcheck shell=bash
# The functions that build the programs of the benchmarks in scripts/stage.
source "$(dirname "${BASH_SOURCE[0]}")/stage.bash"

build_peers() { go build -C test/bench/peers -mod=mod -o "$root/dist/peers" .; }

# run_peers FLAG... adds the options in PEERS, which are quoted as in a shell.
run_peers() { eval "dist/peers $* ${PEERS:-}"; }

# build_saga_workers CHECKOUT OUTPUT builds the order's workers in Go and TypeScript.
build_saga_workers() {
	rm -rf "$2"
	cp -R "$1/examples/sagas/typescript" "$2"
	cp -R "$1/sdk/typescript/src/." "$2/src/writ"
	tsc -p "$2"
	go build -C "$1" -o "$root/$2/" ./examples/sagas/worker
}

# build_wallets builds the wallet, and links dist/NAME-release to the benchmarks' programs on the last release.
# Those are kept until the benchmarks' sources change.
build_wallets() {
	local release name sources=(test/bench/{wallet,load,agednode})
	release=$(last_release)
	if [ ! -e "dist/wallet-$release" ] || [ -n "$(find "${sources[@]}" -name '*.go' -newer "dist/wallet-$release")" ]; then
		(
			tree=$(mktemp -d)
			trap 'rm -rf "$tree"' EXIT
			git archive "$release" | tar -x -C "$tree"
			mkdir -p "$tree/test/bench"
			cp -r "${sources[@]}" "$tree/test/bench/"
			cp -r test/proto "$tree/test/"
			go build -C "$tree" -o "$root/dist/writ-$release" ./cmd/node
			go build -C "$tree" -o "$root/dist/load-$release" ./test/bench/load
			go build -C "$tree" -o "$root/dist/agednode-$release" ./test/bench/agednode
			(cd "$tree" && "$root/scripts/build-agednode" faults "$root/dist/agednode-$release-faults")
			go build -C "$tree" -o "$root/dist/wallet-$release" ./test/bench/wallet
		)
	fi
	go build -o dist/wallet ./test/bench/wallet
	for name in wallet writ agednode load; do ln -f "dist/$name-$release" "dist/$name-release"; done
	ln -f "dist/agednode-$release-faults" dist/agednode-release-faults
}
