# compose.sh includes this in a new project. It adds a sink function, and restarts all containers while its calls run.
# The calls end eight seconds after their worker's SIGTERM. The workers' logs are the vendor's books.
calls=12
case $language in
python) cat "$tree/test/sdk/testdata/till.py.txt" >>$handlers ;;
typescript) cat "$tree/test/sdk/testdata/till.ts.txt" >>$handlers ;;
go)
	handlers=worker/till.go
	sed "s#MODULE#$(go list -m)#" "$tree/test/sdk/testdata/till.go.txt" >$handlers
	sed -i 's/kinds.All()/append(&, till())/; s/SinkFunction{/&worker.Function(payments, pay)/' worker/main.go
	;;
esac
follow 'Run it in containers'
echo '{"payments": {}}' | writ sinks set -f -

# await polls a command for up to a minute.
await() {
	local end=$((SECONDS + 60))
	until "$@"; do
		[ $SECONDS -lt $end ] || { echo "waited in vain for: $*" && writ lanes list && exit 1; }
		sleep 0.2
	done
}
booked() { logged $calls 'payment begins'; }
answered() { curl -fsS "$at:7401/v1/till/$1" | grep -q '"free":"1"'; }
# offered sends a command once, and returns 1 for a status after which the manual says to retry. The workers start
# together with the nodes, so they may connect only after the deploy. Until then, a command gets 409.
offered() {
	case $(curl -sS -o "$work/answer" -w '%{http_code}' "$at:7401/v1/till/$1/Offer" -H 'Content-Type: application/json' -H 'Idempotency-Key: k' -d '{"seats": 1}') in
	200) ;;
	409 | 429 | 5??) cat "$work/answer" && return 1 ;;
	*) cat "$work/answer" && exit 1 ;;
	esac
}

for n in $(seq $calls); do await offered "$n"; done
await booked
docker-compose restart
for n in $(seq $calls); do await answered "$n"; done
booked # no call was repeated

# The stack of a handler that fails names its source file. The calls above did not need every node to be back.
for port in 7401 7411 7421; do writ health --http "$at:$port" --wait 60s; done
panics() { (writ submit --entity till/broken --key k --command Offer --data '{"seats": 1}' || true) 2>&1 | grep HANDLER_PANIC; }
await panics
writ explain --entity till/broken --key k | tee "$work/output"
grep -q "$handlers" "$work/output"
