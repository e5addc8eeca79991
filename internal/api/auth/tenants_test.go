package auth_test

import (
	"slices"
	"testing"

	"writ/internal/api/auth"
)

func TestTenantsThatLookAlike(t *testing.T) {
	t.Parallel()
	c, err := auth.ParseCredentials([]byte(`{"a": "shop", "b": "SHOP", "c": "shop.", "d": "ｓｈｏｐ", "e": "shop2", "f": "shop2"}`))
	must(t, err)
	if got, want := c.LookAlikes(), []string{"SHOP", "shop", "shop.", "ｓｈｏｐ"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
