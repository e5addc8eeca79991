package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"writ/base/credential"
	"writ/base/pgdial"
	"writ/connectors"
)

// Config parses the connection string in a secret. Its errors do not quote the string.
func Config(url connectors.Secret, secrets connectors.Secrets) (*pgxpool.Config, error) {
	text, err := url.Read(secrets)
	if err != nil {
		return nil, err
	}
	config, err := pgxpool.ParseConfig(text)
	if err != nil {
		return nil, fmt.Errorf("the secret %s is not a valid connection string, or names a file that cannot be read: write postgres://USER:PASSWORD@HOST:5432/DATABASE, with special characters as %%XX", url)
	}
	pgdial.Configure(&config.ConnConfig.Config)
	parameters := config.ConnConfig.RuntimeParams
	parameters["client_encoding"] = "UTF8" // otherwise a Latin-1 database would store the wrong characters
	if parameters["application_name"] == "" {
		parameters["application_name"] = "writ"
	}
	return config, nil
}

// exposure is [connectors.CredentialSender.Exposure] for a connection string. Without a password, it has no credential
// that an eavesdropper could use.
func exposure(p *connectors.Plaintext, config *pgxpool.Config) (err error) {
	if config == nil || config.ConnConfig.Password == "" {
		return nil
	}
	first := &pgconn.FallbackConfig{Host: config.ConnConfig.Host, TLSConfig: config.ConnConfig.TLSConfig}
	for _, host := range append(slices.Clip(config.ConnConfig.Fallbacks), first) {
		if network, _ := pgconn.NetworkAddress(host.Host, host.Port); network != "unix" && !credential.Verifies(host.TLSConfig) {
			err = cmp.Or(err, p.CheckHost(host.Host, `add sslmode=verify-full to the connection string in the secret of "url"`))
		}
	}
	return err
}

// checkedConfig is [Config] for a connection that is about to be made.
func checkedConfig(p *connectors.Plaintext, url connectors.Secret, secrets connectors.Secrets) (*pgxpool.Config, error) {
	config, err := Config(url, secrets)
	if err == nil && p.RefusesExposure() {
		err = exposure(p, config)
	}
	return config, err
}

// database is a connection pool that is replaced whenever the secret with its URL changes.
type database struct {
	connectors.Plaintext

	closing sync.WaitGroup

	mu   sync.Mutex
	url  string
	pool *pgxpool.Pool
}

func (d *database) acquire(ctx context.Context, url connectors.Secret, secrets connectors.Secrets) (*pgxpool.Conn, error) {
	pool, err := d.current(url, secrets)
	if err != nil {
		return nil, err
	}
	return pool.Acquire(ctx)
}

func (d *database) current(url connectors.Secret, secrets connectors.Secrets) (*pgxpool.Pool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if text, err := url.Read(secrets); err != nil || text == d.url {
		return d.pool, err
	}
	config, err := checkedConfig(&d.Plaintext, url, secrets)
	if err != nil {
		return nil, err
	}
	pgdial.CloseIfLost(&config.ConnConfig.Config, d.reconnect)
	config.ConnConfig.OnNotice = noteCanceledWait
	keep := config.ConnConfig.OnPgError
	config.ConnConfig.OnPgError = func(conn *pgconn.PgConn, e *pgconn.PgError) bool {
		if e.Code == readOnlyTransaction {
			d.reconnect()
		}
		return keep(conn, e)
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	if d.pool != nil {
		d.closing.Go(d.pool.Close) // waits for the transactions that still run
	}
	d.url, d.pool = config.ConnString(), pool
	return pool, nil
}

// reconnect discards the pool's connections, so that later calls open new ones. A connection that is in use
// is discarded when it is released. After a failover, existing connections may lead to a standby, although
// the host name already resolves to the new primary.
func (d *database) reconnect() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pool.Reset()
}

func (d *database) Close() {
	if d.pool != nil {
		d.pool.Close()
	}
	d.closing.Wait()
}
