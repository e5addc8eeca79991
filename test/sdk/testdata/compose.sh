# compose.sh DIRECTORY LANGUAGE: follows the README of a project from "writ new" in containers, with TLS and tokens, up to two changes.
# The nodes listen on a loopback address of their own, and the workers use this machine's interpreters, so that no
# image is pulled. WRIT_NODE may name a static binary.
set -euo pipefail
work=$1 language=$2 tree=$(cd ../.. && pwd) at=127.$((100 + RANDOM % 100)).$((RANDOM % 256)).$((1 + RANDOM % 254))
export WRIT_IMAGE=writ:compose-test-$$ COMPOSE_PROJECT_NAME=writ-compose-test-$$ WRIT_ADDR=$at:7400 PATH=$work:$PATH
if [ -n "${WRIT_NODE-}" ]; then cp "$WRIT_NODE" "$work/writ"; else CGO_ENABLED=0 go build -o "$work/writ" ../../cmd/writ; fi
echo $$ >>"$work/writ" # tests share no layer, because removing an image breaks a build that uses its layers
# finish removes the containers quietly, so that the output of a failure ends with its cause.
finish() {
	local status=$? command=$BASH_COMMAND
	docker-compose logs --tail 2 || true
	docker-compose down -v -t 1 --rmi local &>/dev/null || true
	docker rmi "$WRIT_IMAGE" &>/dev/null || true
	[ $status = 0 ] || echo "failed with status $status after $SECONDS s: $command"
}
trap finish EXIT

if [ "$language" = go ]; then
	writ new --writ "$tree" "$work/shop"
	handlers=kinds/kinds.go
else
	(cd "$tree" && scripts/image "$work/writ" "$WRIT_IMAGE")
	writ new --lang "$language" "$work/shop"
	handlers=$([ "$language" = python ] && echo tickets.py || echo src/tickets.ts)
fi
cd "$work/shop"
umask 022
chmod -R a+rX .
sed -i "s/127.0.0.1:7/$at:7/g" docker-compose.yml
sed -i "/^FROM scratch/a LABEL test=$$" Dockerfile # for the same reason, in Go's image, which has another binary
if [ "$language" != go ]; then
	sed -i "s#^FROM .*#FROM $WRIT_IMAGE#" Dockerfile
	python=$(python3 -c 'import os, sys; print(os.path.realpath(sys.base_prefix))')
	nodejs=$(node -p 'path.resolve(process.execPath, "../..")')
	sed -i 's#^  build: .*#&\n  volumes: ["/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro", "'"$python"':/python:ro", "'"$nodejs"':/nodejs:ro"]#' docker-compose.yml
	sed -i "/^CMD/i ENTRYPOINT [\"/usr/bin/env\", \"PATH=/python/bin:/nodejs/bin:/usr/bin\"]" Dockerfile
fi

# follow runs the commands of a section of the README.
follow() {
	bash -exc "$(sed -n "/^## $1/,/^\`\`\`\$/p" README.md | sed -E -e '1,/^```sh/d' -e '$d' \
		-e 's/docker compose/docker-compose/' -e "s/^(writ|go run \.) health/& --http $at:7401/" -e "s/security init n1/&=$at/")"
}
# offer adds a seat to a new show, and checks how many the handler has made of it.
offer() {
	as application writ submit --kind show --id "show$1${2-}" --key k --command Offer --data '{"seats": 1}'
	as application writ read --kind show --id "show$1${2-}" | tr -d ' ' | grep "\"free\":\"$1\""
}
# logged checks how many lines of the workers' logs contain a text. "docker-compose logs" can exit before its last lines.
logged() {
	local count
	count=$(docker-compose ps -q worker1 worker2 | xargs -n 1 docker logs 2>&1 | grep -c "$2")
	[ "$count" = "$1" ]
}
# as runs a command with the token of a role, if the cluster has tokens.
as() {
	local role=$1
	shift
	[ -d writ-credentials ] || { "$@"; return; }
	WRIT_CA=writ-credentials/public/ca.crt WRIT_TOKEN_FILE=writ-credentials/tokens/$role "$@"
}

if [ -n "${3-}" ]; then # a scenario that takes the place of the changes
	. "$tree/test/sdk/testdata/$3.sh"
	exit
fi
follow 'Run it in containers'
offer 1
follow 'Add TLS and tokens'
as application writ read --kind show --id show1 | tr -d ' ' | grep '"free":"1"'
(WRIT_CA=writ-credentials/public/ca.crt writ read --kind show --id show1 || true) 2>&1 | grep UNAUTHENTICATED
# A worker has the CA's certificate and nothing else, in its container or in its image.
docker export "$(docker-compose ps -q worker1)" | tar -t | { grep -E 'writ-credentials|\.key$|tokens' || true; } | cmp - /dev/null
docker inspect -f '{{range .Mounts}}{{println .Destination}}{{end}}' "$(docker-compose ps -q worker1)" | grep credentials | cmp - <(echo /credentials/public)

# The first change leaves the manifest as it is.
sed -i 's/ += \(.*[sS]eats\)/ += 2 * \1/' $handlers
if [ "$language" != go ]; then # a restart must not deploy it
	[ "$language" = python ] || tsc
	docker-compose restart worker1 worker2
	offer 1 restarted
fi
as pipeline follow 'Deploy a change' | tee "$work/output"
grep 'manifest is unchanged' "$work/output"
offer 2

# The second also adds a kind.
[ -n "${WRIT_LONG-}" ] || exit 0
sed -i 's/ += 2 \* / += 3 * /' $handlers
case $language in
python) printf '\n\n@app.kind("hall", Show).command\ndef build(c: writ.Context, hall: Show, cmd: Offer) -> Show:\n    return hall\n' >>$handlers ;;
typescript) echo 'app.kind("hall", Show).command(Offer, Show, (_, hall) => hall);' >>$handlers ;;
go)
	cp "$tree/test/sdk/testdata/hall.go.txt" kinds/hall.go
	sed -i 's/show(), /&hall(), /' $handlers
	sed -i 's/SinkFunction{/&worker.Function(kinds.Builder, kinds.Build)/' worker/main.go
	;;
esac
as pipeline follow 'Deploy a change'
offer 3
as application writ submit --kind hall --id globe --key k --command Offer --data '{"seats": 1}'

# Calls that must not be repeated are running while all containers restart. None is lost.
[ "$language" = go ] || exit 0
await() { timeout 120 bash -c "until $1; do sleep 0.2; done"; }
is_free() { as application writ read --kind hall --id "$1" | tr -d ' ' | grep "\"free\":\"$2\""; }
export -f as is_free logged
for hall in 1 2 3 4 5; do as application writ submit --kind hall --id $hall --key k --command Offer --data '{"seats": 1}'; done
echo '{"builder": {}}' | as admin writ sinks set -f -
six_calls='logged 6 building'
await "$six_calls"
is_free 5 0
docker-compose restart
for hall in globe 1 2 3 4 5; do await "is_free $hall 1"; done
await "$six_calls"
