package connectors

import (
	"fmt"
	"net/url"

	"writ/base/credential"
)

// CredentialSender is an optional interface for a [Connector] or a [Reader] that sends credentials. A definition whose
// Exposure is an error cannot be set.
type CredentialSender interface {
	// Exposure returns an error if a credential would leave this machine without verified TLS, and the settings do not
	// allow that. It reads an address that is in a secret, and returns nil if it cannot.
	Exposure() error
	// RefuseExposure makes calls fail while a changed secret exposes a credential. It is called directly after opening,
	// unless the definition was last set before format 12.
	RefuseExposure()
}

// Plaintext holds the setting "insecure", and helps to implement [CredentialSender].
type Plaintext struct {
	// Insecure allows sending credentials without verified TLS, for example if a service mesh adds TLS.
	Insecure bool `json:"insecure"`

	refuses bool
}

// RefuseExposure implements [CredentialSender].
func (p *Plaintext) RefuseExposure() { p.refuses = true }

// RefusesExposure reports whether RefuseExposure has been called.
func (p *Plaintext) RefusesExposure() bool { return p.refuses }

// CheckHost returns an error if credentials must not be sent to a host without verified TLS. The advice says how to
// turn that on.
func (p *Plaintext) CheckHost(host, advice string) error {
	if p.Insecure || credential.IsLoopback(host) {
		return nil
	}
	return fmt.Errorf(`its credentials travel beyond loopback without verified TLS: %s, or add "insecure": true to the connector's settings if something else protects the connection`, advice)
}

// CheckAddresses is [Plaintext.CheckHost] for a connector with the setting "tls".
func (p *Plaintext) CheckAddresses(usesTLS bool, addresses ...Address) error {
	for _, address := range addresses {
		if err := p.CheckHost(address.Host(), `add "tls": true`); err != nil && !usesTLS {
			return err
		}
	}
	return nil
}

// CheckURL is [Plaintext.CheckHost] for the URL in the named setting. It accepts any text that is no http:// URL.
func (p *Plaintext) CheckURL(setting, text string) error {
	if u, err := url.Parse(text); err == nil && u.Scheme == "http" {
		return p.CheckHost(u.Hostname(), fmt.Sprintf("begin %q with https://", setting))
	}
	return nil
}

// ExposureOf returns [CredentialSender.Exposure] as a text, or "" if there is none.
func ExposureOf(connector any) string {
	if sender, ok := connector.(CredentialSender); ok {
		if err := sender.Exposure(); err != nil {
			return err.Error()
		}
	}
	return ""
}
