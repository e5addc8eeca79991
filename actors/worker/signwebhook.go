package worker

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"writ/base/credential"
)

// SignWebhook returns the three headers that sign a request by Standard Webhooks. The secret is base64, with or without
// "whsec_" in front. Pass the call's key as the id, so that the receiver can recognize a repetition, and send exactly
// these bytes as the body. Sign each attempt anew, because the headers include the time.
func SignWebhook(secret, id string, body []byte) (http.Header, error) {
	key, err := credential.WebhookKey(secret)
	if err != nil {
		return nil, err
	}
	id = strings.ReplaceAll(id, ".", "%2E") // periods separate the signed parts
	now := strconv.FormatInt(time.Now().Unix(), 10)
	return http.Header{"Webhook-Id": {id}, "Webhook-Timestamp": {now}, "Webhook-Signature": {credential.WebhookSignature(key, id, now, body)}}, nil
}
