# Prints one line for each test or suite that a stage has skipped, with the reason.
# It reads the output of "go test -v", of gotestsum, and of scripts, whose lines begin with SKIP.

function report(name, reason) {
	sub(/^ *[^ ]+\.go:[0-9]+: (SKIP: )?/, "", reason)
	printf "%-14s  %s: %s\n", stage, name, reason
}

/^SKIP / { printf "%-14s  %s\n", stage, substr($0, 6) }

# "go test -v" prints a test's messages before its result, and gotestsum's summary after it.
/^=== (RUN|CONT|NAME) / { current = $3 }
/^=== SKIP: / { summary = 1; current = $3 " " $4; skipped[++count] = current }
/^ *--- SKIP: / && !summary { skipped[++count] = $3 }
/^ +[^ ]+\.go:[0-9]+: / { said[current] = $0 }
/^=== FAIL: / { current = "" }

END {
	for (i = 1; i <= count; i++)
		report(skipped[i], (skipped[i] in said) ? said[skipped[i]] : "no reason given")
}
