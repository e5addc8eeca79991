package style

import (
	"go/ast"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

var (
	// mayReadMachineClock matches the files that may take a date from time.Now.
	mayReadMachineClock = regexp.MustCompile("^(" + strings.Join([]string{
		// These do not run in a node.
		"actors/(client|worker|entitytest)/", "cmd/node/(cli|testruntime)/", "examples/", "internal/tools/", "internal/services/backup/",
		// This is the raw clock, which .golangci.yml guards.
		"base/fault/",
		// This reports what TLS decides. TLS must work before clocks can be compared, so it uses the machine's.
		"internal/api/keys/compare.go",
		// These times name files or pace local work, and no other node reads them as dates.
		"persistence/replica/", "sharding/cluster/loss.go", "actors/sink/throttle.go", "actors/apps/remote/suspects.go",
	}, "|") + ")")

	dateMethod  = regexp.MustCompile(`^(Unix.*|UTC|Format|Round|Truncate|Sub|Before|After|Now|New|Since|Until)$`)
	machineTime = `time\.Now\(\)`
	// usesDate matches a call that treats the time NOW as a date, or compares a stored date with the clock.
	usesDate = `^(NOW)(\.Add\(.*\))?\.((Unix\w*|UTC|Format|Round|Truncate)\(|(Sub|Before|After)\(.*STORED)|^timestamppb\.(Now\(|New\((NOW)[.)])|` +
		`^time\.(Since|Until)\(.*STORED|STORED.*\.(Sub|Before|After)\((NOW)\)$`
	storedTime = `(time\.Unix\w*\(|\.AsTime\(\))`
)

// A node may measure durations with time.Now, but it takes every date from its trusted clock, because the
// machine's clock may be wrong. The check follows the time through local variables only.
func TestDatesComeFromTheTrustedClock(t *testing.T) {
	positions, packages := product(t)
	for _, files := range packages {
		for _, file := range files {
			if mayReadMachineClock.MatchString(positions.Position(file.Pos()).Filename) {
				continue
			}
			for _, declaration := range file.Decls {
				for _, call := range datesFromMachineClock(declaration) {
					t.Errorf("%s: take this time from clockwatch.Monitor.ClusterTime", positions.Position(call.Pos()))
				}
			}
		}
	}
}

func datesFromMachineClock(declaration ast.Decl) (found []*ast.CallExpr) {
	now, suspects := machineTime, []*ast.CallExpr(nil)
	for n := range ast.Preorder(declaration) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				if strings.HasPrefix(types.ExprString(value), "time.Now()") {
					now += "|" + regexp.QuoteMeta(types.ExprString(n.Lhs[i]))
				}
			}
		case *ast.CallExpr:
			if method, ok := n.Fun.(*ast.SelectorExpr); ok && dateMethod.MatchString(method.Sel.Name) {
				suspects = append(suspects, n)
			}
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	pattern := regexp.MustCompile(strings.NewReplacer("NOW", now, "STORED", storedTime).Replace(usesDate))
	for _, call := range suspects {
		if pattern.MatchString(types.ExprString(call)) {
			found = append(found, call)
		}
	}
	return found
}
