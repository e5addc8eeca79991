package main

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/connectors"
	checkoutv1 "writ/proto/writ/checkout/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

func TestTheBodyDecidesWhetherAnOrderIsPaid(t *testing.T) {
	t.Parallel()
	for body, status := range map[string]checkoutv1.Order_Status{
		`{"status": "succeeded"}`:       checkoutv1.Order_CONFIRMED,
		`{"resultCode": "Authorised"}`:  checkoutv1.Order_CONFIRMED,
		`{"resultCode": "Refused"}`:     checkoutv1.Order_DECLINED,
		`{"status": "requires_action"}`: checkoutv1.Order_CHARGING,
		`{"status": "processing"}`:      checkoutv1.Order_CHARGING,
		`<html>Welcome</html>`:          checkoutv1.Order_CHARGING,
	} {
		entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
			w.Sink("payments", func(connectors.Event) *sinkv1.Answer {
				return &sinkv1.Answer{Taken: true, Status: 200, Body: []byte(body)}
			})
			for _, name := range []string{"books", "topic", "mail"} {
				w.Sink(name, nil)
			}
			want := func(key string, command proto.Message, status checkoutv1.Order_Status) {
				t.Helper()
				out, err := w.Client().Submit(t.Context(), "order", "1", key, command, client.SubmitOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if told := out.Reply.(*checkoutv1.Order); key == "placing" && (told.GetStatus() != status || told.GetPaymentStatus() == "") {
					t.Errorf("%s: the customer is told %v, want %v", body, told, status)
				}
				w.Quiesce()
				if got := entitytest.Get(t, w.Client(), entity.Name[*checkoutv1.Order]("order"), "1").GetStatus(); got != status {
					t.Errorf("%s, after %s: the order is %v, want %v", body, key, got, status)
				}
			}
			w.Put(entity.To("stock", "teapot"), &checkoutv1.Stock{Count: 1})
			want("placing", &checkoutv1.Place{Item: "teapot", AmountMinor: 500, Email: "a@example.com"}, status)
			if status == checkoutv1.Order_CHARGING {
				status = checkoutv1.Order_CONFIRMED
			}
			want("a webhook", &checkoutv1.PaymentUpdate{Status: "succeeded"}, status)
		})
	}
}

func TestASlowProcessorLeavesTheOrderCharging(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
		w.Sink("payments", func(connectors.Event) *sinkv1.Answer { return &sinkv1.Answer{Status: 402} })
		for _, name := range []string{"books", "topic", "mail"} {
			w.Sink(name, nil)
		}
		release := w.Hold("payments")
		told := entitytest.Call(t, w.Client(), placing(), "1", &checkoutv1.Place{Item: "teapot", AmountMinor: 500, Email: "a@example.com"})
		release()
		w.Quiesce()
		if now := entitytest.Get(t, w.Client(), ordersKind, "1"); told.GetStatus() != checkoutv1.Order_CHARGING || now.GetStatus() != checkoutv1.Order_DECLINED {
			t.Errorf("the customer is told %v, and the order ends as %v", told, now)
		}
	})
}
