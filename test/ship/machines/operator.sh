# What an operator does with the machines of with-machines. $MACHINES is the directory of their disks.
image=$(realpath -m "$(dirname "${BASH_SOURCE[0]}")/../../../bin/machines")
hosts=(host1 host2 host3)

# await COMMAND... repeats a command until it succeeds, for up to ten minutes, because emulated machines are slow.
await() {
	local deadline=$((SECONDS + 600))
	until "$@" &>/dev/null; do
		((SECONDS < deadline)) || { echo "timed out: $*" >&2; "$@"; return; }
		sleep 2
	done
}

# on HOST COMMAND runs a command as root on a machine.
on() {
	ssh -F none -i "$image/key" -o BatchMode=yes -o LogLevel=ERROR -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
		-o KexAlgorithms=curve25519-sha256 -o ConnectTimeout=30 -o ServerAliveInterval=60 "root@$1" "${@:2}"
}

power_on() {
	for host; do
		qemu-system-x86_64 -accel tcg -cpu max -m 1536 -display none -daemonize \
			-pidfile "$MACHINES/$host.pid" -serial "file:$MACHINES/$host.console" \
			-kernel "$image/kernel" -initrd "$image/initrd" \
			-append "root=/dev/vda ro console=ttyS0 quiet mitigations=off systemd.hostname=$host" \
			-drive "file=$MACHINES/$host.disk,if=virtio" -device virtio-rng-pci \
			-netdev "tap,id=lan,ifname=$host,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,mac=52:54:00:00:00:0${host#host}" \
			&>"$MACHINES/$host.log" || { cat "$MACHINES/$host.log"; return 1; }
	done
}

# cut_power HOST... ends machines at one instant. They lose all that their kernels have not written to the disk.
cut_power() {
	local pids=()
	for host; do pids+=("$(<"$MACHINES/$host.pid")"); done
	kill -KILL "${pids[@]}"
	for pid in "${pids[@]}"; do await test ! -e "/proc/$pid"; done
}

boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }

booted_since() { now=$(boot_id "$1") && [ "$now" != "$2" ]; }

reboot_machine() {
	local before
	before=$(boot_id "$1")
	on "$1" systemctl reboot || true # the connection may end first
	await booted_since "$1" "$before"
}

# writ runs a subcommand on the operator's own machine, which has the credentials.
writ() {
	WRIT_ADDR=host1:7400,host2:7400,host3:7400 WRIT_CA=writ-credentials/public/ca.crt WRIT_TOKEN_FILE=writ-credentials/tokens/admin "$PROGRAM" "$@"
}

await_ready() { for host in "${hosts[@]}"; do writ health --http "$host:7401" --wait 10m; done; }

# give HOST FILE NAME copies a credential to /etc/writ, where only the user writ can read it.
give() { on "$1" "install -o writ -m 600 /dev/stdin /etc/writ/$3" <"writ-credentials/$2"; }

# install_node N follows "Run the nodes under systemd" in docs/operate/cluster.md.
install_node() {
	on "host$1" 'cat >writ.deb && dpkg -i writ.deb' <writ.deb
	for file in public/ca.crt cluster/{gossip.key,tokens.json} "nodes/n$1"/tls.{crt,key}; do give "host$1" "$file" "${file##*/}"; done
	on "host$1" "sed -i -E '
		s/^WRIT_ID=.*/WRIT_ID=n$1/
		s/^WRIT_INITIAL_NODES=.*/WRIT_INITIAL_NODES=n1,n2,n3/
		/^WRIT_(GRPC|HTTP|GOSSIP|RAFT)=/d
		s/^#(WRIT_(JOIN|GOSSIP_KEY_FILE|TOKENS|TLS_[A-Z]+)=)/\1/' /etc/writ/writ.env
		systemctl enable --now writ"
}

# schedule_backups follows the same page, on host1.
schedule_backups() {
	writ backup key backup.key >writ-credentials/backup.pub
	give host1 backup.pub backup.pub
	give host1 tokens/backup backup.token
	on host1 "sed -i -E 's/^#(WRIT_(TOKEN_FILE|CA)=)/\1/' /etc/writ/backup.env
		systemctl enable --now writ-backup"
}

# archived_since TIME succeeds if host1 has written a recovery point after a Unix time of its own clock.
archived_since() { [ -n "$(on host1 "find /var/lib/writ-backup -name 'point-*.json' -newermt @$1")" ]; }

await_archive() { await archived_since "$(on host1 date +%s)"; }

no_problems() { status=$(writ cluster status) && ! grep -B 3 -E '^ +(critical|warning) \(' <<<"$status"; }
