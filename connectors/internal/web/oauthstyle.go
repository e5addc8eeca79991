package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

// fetch requests a token with the login style of flow, and returns the style for the next request. If the style is
// not known, it tries the Authorization header and then the body. The library would do that too, but also after an
// overload, and would report only the second error.
func fetch(ctx context.Context, flow clientcredentials.Config) (*oauth2.Token, oauth2.AuthStyle, error) {
	if flow.AuthStyle != oauth2.AuthStyleAutoDetect {
		token, err := flow.Token(ctx)
		if err != nil && mayBeWrongStyle(err) { // the provider's settings may have changed
			return nil, oauth2.AuthStyleAutoDetect, err
		}
		return token, flow.AuthStyle, err
	}
	flow.AuthStyle = oauth2.AuthStyleInHeader
	token, inHeader := flow.Token(ctx)
	if inHeader == nil {
		return token, flow.AuthStyle, nil
	}
	if !mayBeWrongStyle(inHeader) {
		return nil, oauth2.AuthStyleAutoDetect, inHeader
	}
	flow.AuthStyle = oauth2.AuthStyleInParams
	token, inBody := flow.Token(ctx)
	if inBody == nil {
		return token, flow.AuthStyle, nil
	}
	return nil, oauth2.AuthStyleAutoDetect, &stylesError{inHeader, inBody}
}

// mayBeWrongStyle reports whether the other login style could succeed. Providers refuse a style in many ways, so
// only a network error and a request to wait rule that out.
func mayBeWrongStyle(err error) bool {
	if _, unreachable := errors.AsType[*url.Error](err); unreachable || requestedPause(err) > 0 {
		return false
	}
	refusal, answered := errors.AsType[*oauth2.RetrieveError](err)
	return !answered || refusal.Response.StatusCode != http.StatusTooManyRequests && refusal.Response.StatusCode < http.StatusBadGateway
}

// stylesError holds the errors of both login styles.
type stylesError struct{ inHeader, inBody error }

func (e *stylesError) Error() string { return e.inBody.Error() }

func (e *stylesError) Unwrap() error { return e.inBody }
