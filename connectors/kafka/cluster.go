package kafka

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"writ/connectors"
)

// Cluster is the settings that say how to reach the brokers.
type Cluster struct {
	Brokers  []connectors.Address `json:"brokers" need:"a list of addresses, such as [\"kafka:9092\"]"`
	TLS      bool                 `json:"tls"`
	SASL     string               `json:"sasl"`
	User     connectors.Text      `json:"user"`
	Password connectors.Secret    `json:"password"`
}

// Validate checks how the settings go together.
func (c *Cluster) Validate() error {
	hasUser := c.User != connectors.Text{}
	switch {
	case slices.Contains(c.Brokers, ""):
		return errors.New(`"brokers": write each as "host:port"`)
	case hasUser != (c.SASL != "") || hasUser != (c.Password != ""):
		return errors.New(`"sasl", "user" and "password" go together: give all three, or none`)
	case hasUser:
		return connectors.OneOf("sasl", strings.ToUpper(c.SASL), "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
	}
	return nil
}

// Options are those of a client of the cluster. Every new connection reads the secrets.
func (c *Cluster) Options(secrets connectors.Secrets) []kgo.Opt {
	var seeds []string
	for _, broker := range c.Brokers {
		seeds = append(seeds, string(broker))
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.ClientID("writ"), kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(250 * time.Millisecond), // a partition waits this long after an error
	}
	if c.TLS {
		options = append(options, kgo.DialTLS())
	}
	if c.SASL != "" {
		options = append(options, kgo.SASL(c.mechanism(secrets)))
	}
	return options
}

func (c *Cluster) login(secrets connectors.Secrets) (scram.Auth, error) {
	user, noUser := c.User.Read(secrets)
	password, noPassword := c.Password.Read(secrets)
	return scram.Auth{User: user, Pass: password}, cmp.Or(noUser, noPassword)
}

func (c *Cluster) mechanism(secrets connectors.Secrets) sasl.Mechanism {
	login := func(context.Context) (scram.Auth, error) { return c.login(secrets) }
	switch strings.ToUpper(c.SASL) {
	case "SCRAM-SHA-256":
		return scram.Sha256(login)
	case "SCRAM-SHA-512":
		return scram.Sha512(login)
	}
	return plain.Plain(func(ctx context.Context) (plain.Auth, error) {
		auth, err := login(ctx)
		return plain.Auth{User: auth.User, Pass: auth.Pass}, err
	})
}
