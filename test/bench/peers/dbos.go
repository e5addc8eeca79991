package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
	"github.com/jackc/pgx/v5/pgxpool"

	"writ/base/testutil"
)

func shopOnDBOS(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
	database, err := startPostgres(r)
	if err != nil {
		return nil, nil, err
	}
	address := r.address()
	if err := r.startChild(nil, "dbos", address, database[0], vendorURL); err != nil {
		return nil, nil, err
	}
	return newLoad(r, 0), []string{address}, awaitPort(ctx, address)
}

// dbosShop is the order of examples/sagas as a DBOS workflow, behind an HTTP server.
type dbosShop struct {
	pool      *pgxpool.Pool
	source    *dbos.DataSource
	client    *http.Client
	vendorURL string
}

// outcome is the result of an order's workflow.
type outcome struct {
	Status   string `json:"status"`
	Tracking string `json:"tracking,omitempty"`
	Failure  string `json:"failure,omitempty"`
}

// serveDBOS runs the shop. It listens once DBOS has launched.
func serveDBOS(address, database, vendorURL string) error {
	// DBOS contacts its makers' services only if its Config or the environment asks for them.
	os.Clearenv()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	pool, err := pgxpool.New(ctx, postgresURL(database))
	if err != nil {
		return err
	}
	if err := testutil.Poll(ctx, "create the table of the stock", func(ctx context.Context) error {
		_, err := pool.Exec(ctx, `CREATE TABLE stock(sku text PRIMARY KEY, count bigint NOT NULL, price bigint NOT NULL)`)
		return err
	}); err != nil {
		return err
	}
	runtime, err := dbos.NewContext(context.Background(), dbos.Config{AppName: "shop", SystemDBPool: pool})
	if err != nil {
		return err
	}
	s := &dbosShop{pool: pool, client: pooledClient(), vendorURL: vendorURL}
	// With the same pool, DBOS commits a change of the stock and its checkpoint in one transaction.
	if s.source, err = dbos.NewDataSource(runtime, pool); err != nil {
		return err
	}
	dbos.RegisterWorkflow(runtime, s.place)
	if err := dbos.Launch(runtime); err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/order/{id}/Place", func(w http.ResponseWriter, r *http.Request) { s.servePlace(runtime, w, r) })
	mux.HandleFunc("POST /v1/stock/{sku}/Stock", s.serveFill)
	mux.HandleFunc("GET /v1/stock/{sku}", s.serveStock)
	return http.ListenAndServe(address, mux)
}

// place is the workflow. It reserves, charges and ships, and undoes the earlier steps if the vendor refuses one.
func (s *dbosShop) place(ctx dbos.Context, o order) (outcome, error) {
	total, err := dbos.RunAsTransaction(ctx, s.source, func(ctx context.Context, tx dbos.Tx) (total int64, err error) {
		err = tx.QueryRow(ctx, `UPDATE stock SET count = count - $2 WHERE sku = $1 AND count >= $2 RETURNING price * $2`, o.SKU, o.Quantity).Scan(&total)
		return total, err
	}, dbos.WithStepName("reserve"))
	if err != nil {
		return outcome{}, err
	}
	charge, err := s.book(ctx, "charge", booking{Cents: cents(total), Card: o.Card})
	if err != nil {
		return outcome{}, err
	}
	if charge.ID != "" {
		parcel, err := s.book(ctx, "ship", booking{Address: o.Address})
		if err != nil {
			return outcome{}, err
		}
		if parcel.ID != "" {
			return outcome{Status: "shipped", Tracking: parcel.ID}, nil
		}
		if _, err := s.book(ctx, "refund", booking{Charge: charge.ID}); err != nil {
			return outcome{}, err
		}
	}
	return dbos.RunAsTransaction(ctx, s.source, func(ctx context.Context, tx dbos.Tx) (outcome, error) {
		_, err := tx.Exec(ctx, `UPDATE stock SET count = count + $2 WHERE sku = $1`, o.SKU, o.Quantity)
		return outcome{Status: "failed", Failure: declined}, err
	}, dbos.WithStepName("release"))
}

// book calls the vendor in a step. A refusal is a result and not an error, so DBOS does not retry it.
func (s *dbosShop) book(ctx dbos.Context, step string, b booking) (receipt, error) {
	id, err := dbos.GetWorkflowID(ctx)
	if err != nil {
		return receipt{}, err
	}
	return dbos.RunAsStep(ctx, func(ctx context.Context) (r receipt, _ error) {
		status, body, err := postJSON(ctx, s.client, s.vendorURL, id+"/"+step, b)
		if err != nil || status != http.StatusOK && status != http.StatusPaymentRequired {
			return r, errors.Join(err, fmt.Errorf("%s: status %d: %s", step, status, body))
		}
		err = json.Unmarshal(body, &r)
		return r, err
	}, dbos.WithStepName(step), dbos.WithStepMaxRetries(3))
}

// servePlace runs the workflow in this process, without a queue, and waits for its result. The workflow's id is the
// idempotency key.
func (s *dbosShop) servePlace(runtime dbos.Context, w http.ResponseWriter, r *http.Request) {
	var o order
	if !decode(w, r, &o) {
		return
	}
	var result outcome
	handle, err := dbos.RunWorkflow(runtime, s.place, o, dbos.WithWorkflowID(r.Header.Get(keyHeader)))
	if err == nil {
		result, err = handle.GetResult()
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	respond(w, http.StatusOK, result)
}

func (s *dbosShop) serveFill(w http.ResponseWriter, r *http.Request) {
	var item stock
	if !decode(w, r, &item) {
		return
	}
	if _, err := s.pool.Exec(r.Context(), `INSERT INTO stock VALUES ($1, $2, $3)`, r.PathValue("sku"), item.Count, item.Price); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (s *dbosShop) serveStock(w http.ResponseWriter, r *http.Request) {
	var item stock
	if err := s.pool.QueryRow(r.Context(), `SELECT count, price FROM stock WHERE sku = $1`, r.PathValue("sku")).Scan(&item.Count, &item.Price); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	respond(w, http.StatusOK, stockResponse{item})
}
