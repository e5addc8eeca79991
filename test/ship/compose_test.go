package ship_test

import (
	"os/exec"
	"testing"
)

// goImage makes the image $WRIT_GO_IMAGE, which stands in for golang, from this machine's Go, shell and Perl. It has
// Writ's modules, so the build needs no network, and the compiled packages, so the build is quick.
const goImage = `
	eval "$(go env | grep -E '^GO(ROOT|CACHE|MODCACHE)=')"
	tools=$(echo /bin/sh; type -P env mkdir ln cp perl)
	{
		printf '%s\n' $tools /etc/ssl/certs/ca-certificates.crt "$GOROOT"/{bin,pkg,src,lib,go.env,VERSION,LICENSE}
		ldd $tools | grep -oE '/[^ :]+\.so[^ ]*'
		perl -MFile::Basename -MFile::Find -MMIME::Base64 -le 'print for values %INC, @DynaLoader::dl_shared_objects'
		go mod download -json | sed -nE 's/^\t"(Zip|Info)": "(.*)",$/\2/p'
		find "$GOMODCACHE/cache/download" -name '*.mod'
		CGO_ENABLED=0 go list -trimpath -deps -export -f '{{.Export}}' ./cmd/node
		find "$GOCACHE" -name '*-a'
	} | sort -u | tar -ch --hard-dereference -T - --no-recursion /tmp | docker import - $WRIT_GO_IMAGE \
		--change "LABEL $name=1" --change "ENV PATH=$GOROOT/bin:/usr/bin:/bin GOPATH=/go GOCACHE=$GOCACHE GOPROXY=file://$GOMODCACHE/cache/download"
`

// In a fresh clone, Compose builds Writ from source and starts it. The Makefile and plain Compose then act on the
// same containers and volumes, and both images run the chaos test.
// Only the project's name and the published address are changed.
func TestComposeInAFreshClone(t *testing.T) {
	if exec.Command("docker", "info").Run() != nil {
		t.Skip("no Docker engine answers")
	}
	need(t, "perl", "ldd")
	t.Parallel()
	newShell(t).run(t, `mkdir clone; git -C "$TREE" ls-files -z | tar -C "$TREE" -c --null -T - | tar -x -C clone; cd clone
		compose=$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)
		name=writ-ship-$$ at=`+ownAddress()+`
		export WRIT_IMAGE=$name:dev WRIT_GO_IMAGE=$name:go WRIT_ADDR=$at:7400
		sed -i "s/=writ$/=$name/" .env; sed -i s/127.0.0.1/$at/g docker-compose.yml Makefile
		trap '$compose down --volumes -t 0; docker rmi $name:dev $name:source $name:go; docker image prune -f --filter label=$name' EXIT
		`+goImage+`
		$compose up -d; docker tag $name:dev $name:source
		$compose exec -T n1 writ health --wait 60s
		for port in 7401 7411 7421; do "$PROGRAM" health --wait 90s --http $at:$port; done
		`+deposit+`
		make down; [ -z "$($compose ps -q)" ]
		mkdir dist; cp "$PROGRAM" dist/writ; make -o build up IMAGE=$WRIT_IMAGE
		`+deposit+`
		[ $($compose ps -q | wc -l) = 3 ]; $compose logs n2; docker volume inspect ${name}_n1
		$compose down; [ -z "$(docker ps -aq --filter label=com.docker.compose.project=$name)" ]
		for image in source dev; do docker run --rm --network none $name:$image chaos --kills 1; done
		docker run --rm --network none $name:dev chaos --check true || [ $? = 2 ]
		docker run --rm --network none -v "$PWD:/files" -w /files --user "$(id -u)" $name:dev new --lang python shop; [ -e shop/worker.py ]`,
		"executed", "replayed", "node=n2", "PASSED", "need /bin/sh")
}
