# secure.sh DIRECTORY: runs the manual's commands for a Compose cluster with TLS and tokens. The credentials belong to
# a user who is neither root nor the image's, if this user can arrange that. WRIT_NODE may name a static binary.
set -euo pipefail
work=$1 tree=$(cd ../.. && pwd) at=127.$((100 + RANDOM % 100)).$((RANDOM % 256)).$((1 + RANDOM % 254))
export WRIT_IMAGE=writ:secure-test-$$ COMPOSE_PROJECT_NAME=writ-secure-test-$$
if [ -n "${WRIT_NODE-}" ]; then cp "$WRIT_NODE" "$work/writ"; else CGO_ENABLED=0 go build -o "$work/writ" ../../cmd/writ; fi
echo $$ >>"$work/writ" # see compose.sh
(cd "$tree" && scripts/image "$work/writ" "$WRIT_IMAGE")
mkdir "$work/clone"
cd "$work/clone"
trap 'docker-compose logs --tail 5 || true; docker-compose down -v -t 1 || true; docker rmi "$WRIT_IMAGE" || true' EXIT
cp "$tree"/{docker-compose.yml,docker-compose.secure.yml,.dockerignore} .
sed -i "s/127.0.0.1:7\([0-9]*:\)/$at:7\1/" docker-compose.yml
git init -q
git add .
owner=$(id -u)
if [ "$owner" = 0 ]; then owner=1234 && chmod 777 .; fi

commands=$(sed -n '/^### With Docker Compose/,/^```$/p' "$tree/docs/operate/security.md" | sed -e '1,/^```text/d' -e '$d' -e "s/\$(id -u)/$owner/")
bash -exc "$commands" 2>&1 | tee "$work/output"
grep executed "$work/output"
(docker-compose exec -T n2 writ read --kind account --id dora </dev/null || true) 2>&1 | grep UNAUTHENTICATED
WRIT_TOKEN=$(cat writ-credentials/tokens/operator) docker-compose exec -T -e WRIT_TOKEN n3 writ security status --wait 60s </dev/null | tee "$work/output"
if grep warning "$work/output"; then exit 1; fi

[ "$(stat -c '%u %a' writ-credentials)" = "$owner 700" ]
[ -z "$(git ls-files --modified --others --exclude-standard)" ]
docker inspect -f '{{range .Mounts}}{{println .Source}}{{end}}' "$(docker-compose ps -q n2)" | grep -o 'writ-credentials.*' | sort |
	cmp - <(printf 'writ-credentials/%s\n' cluster nodes/n2 public)
