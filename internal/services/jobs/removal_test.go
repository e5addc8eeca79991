package jobs_test

import (
	"testing"

	v1 "writ/proto/writ/testing/v1"
	"writ/test/virtual"
)

func TestRemovalShowsItsProgress(t *testing.T) { virtual.Test(t, testRemovalShowsItsProgress) }

func testRemovalShowsItsProgress(t *testing.T) {
	c := start(t, listInState, "n1")
	c.create(3, &v1.Told{})
	c.writ(0, "tenants remove default --yes")
	c.expect(0, "jobs show _remove", "progress 3 of 3")
}
