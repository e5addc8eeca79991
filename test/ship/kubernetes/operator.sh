# The steps of TestKubernetes use these functions, in a directory of their own.
export PATH=$KUBE/writ:$PATH WRIT_ADDR=writ:7400
[ ! -e admin.token ] || export WRIT_CA=ca.crt WRIT_TOKEN_FILE=admin.token
chart=$TREE/deploy/helm/writ nodes=app.kubernetes.io/name=writ

upgrade() { helm upgrade --install writ "$chart" -f shop.yaml --timeout 10m "$@"; }
fails() { ! "$@"; }
pod_ids() { kubectl get pod -l $nodes -o 'jsonpath={.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}'; }
forget_rollback() { kubectl delete secret -l owner=helm,name=writ,status=pending-rollback; }
bucket() { kubectl patch secret writ-bucket -p "stringData: {WRIT_BACKUPS: /backups/$1}"; }
use_claim() { sed -i "s/claim: .*/claim: $1/" shop.yaml; }
await_job() { kubectl wait --for=condition=complete --timeout=3m "job/$1" && kubectl logs "job/$1"; }

# refused COMMAND... requires that a command fails, and leaves all nodes running.
refused() {
	local before
	before=$(pod_ids)
	fails "$@"
	[ "$(pod_ids)" = "$before" ]
}

# prepare runs the manual's commands that create the Secrets. A volume takes the place of S3.
prepare() {
	kubectl create namespace shop
	kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
	echo WRIT_BACKUPS=/backups/first >bucket.env
	eval "$(sed -n '/^ *new="openssl/,/secret generic writ-bucket/p' "$TREE/docs/operate/kubernetes.md" | sed '/^ *[0-9]\. /d; /```/d')"
	kubectl create -f - <<-END
		apiVersion: v1
		kind: PersistentVolumeClaim
		metadata: {name: backups}
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
	END
	cat >shop.yaml <<-END
		resources: {requests: {cpu: 100m, memory: 256Mi}}
		backups:
		  extraVolumes: [{name: backups, persistentVolumeClaim: {claimName: backups}}]
		  extraVolumeMounts: [{name: backups, mountPath: /backups}]
		storage:
		  claim: data
	END
}

# serve_with WORKER... requires that a worker finds all pods from the Service, although the certificate covers none of them.
serve_with() {
	writ deploy --min-workers 0 --force -- "$@"
	writ sinks set -f - <<<'{"vendor": {}}'
	WRIT_URL=https://writ:7404 WRIT_TOKEN=$(<admin.token) env -u WRIT_TOKEN_FILE "$@" &>worker.log &
	await sh -c "writ apps list | grep '1 on writ-0, 1 on writ-1, 1 on writ-2'"
	for id in "$1"-{1..6}; do
		writ submit --kind box --id "$id" --key k --command Charge --data '{"n": 200}'
		await sh -c "writ entities show --kind box --id $id | grep charge-200"
	done
	kill $!
	wait $!
}
