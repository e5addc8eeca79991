package adminclient

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	// electionPatience is how long a change is repeated while no leader takes it.
	electionPatience = 5 * time.Second
	// doubtPatience is how long a change is repeated once an attempt may have taken effect.
	doubtPatience = 30 * time.Second
)

// ErrUnknown marks the error of an admin operation that may have taken effect.
var ErrUnknown = errors.New("the outcome is unknown")

// Retries is the gRPC service config that retries admin calls, so that they survive a change of a shard's
// leader. That is safe because every admin call is idempotent. The Status call is not retried, because it is
// used to probe whether a node answers. Neither are the calls for which [waitsAtNode] is true.
const Retries = `{"methodConfig": [{
	"name": [
		{"service": "writ.node.v1.AdminService", "method": "Status"},
		{"service": "writ.node.v1.AdminService", "method": "CompactReplica"},
		{"service": "writ.node.v1.AdminService", "method": "PurgeLog"}
	]
}, {
	"name": [{"service": "writ.node.v1.AdminService"}],
	"retryPolicy": {"maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
		"retryableStatusCodes": ["UNAVAILABLE"]}
}]}`

// waitsAtNode reports whether a node may wait a minute for a follower or a backup before it refuses a method's call.
// Repeating such a refusal would only hide it for many minutes.
func waitsAtNode(method string) bool {
	return method == nodev1.AdminService_CompactReplica_FullMethodName || method == nodev1.AdminService_PurgeLog_FullMethodName
}

// changes reports whether a request makes a change whose outcome an operator must know.
func changes(req any) bool {
	switch req.(type) {
	case *nodev1.ChangeDefinitionsRequest, *nodev1.SettleCallRequest, *nodev1.ChangeSagaRequest, *nodev1.ChangeLaneRequest,
		*nodev1.DeployRequest, *nodev1.AcceptKindsRequest, *nodev1.RepairEntityRequest,
		*nodev1.SetNodeStateRequest, *nodev1.MoveShardRequest, *nodev1.SplitRequest, *nodev1.UpgradeRequest,
		*nodev1.ResumeRequest, *nodev1.StageRequest, *nodev1.SetContractRequest, *nodev1.PauseDestinationRequest,
		*nodev1.ChangeTimerRequest, *nodev1.DeleteEntitiesRequest,
		*sourcev1.ForgetRequest, *sourcev1.RetryRequest, *sourcev1.SeekRequest:
		return !isDryRun(req)
	}
	return false
}

// unknown reports whether an attempt that has failed with err may have taken effect.
func unknown(err error) bool {
	st := status.Convert(err)
	return ReasonOf(st) == client.ReasonOutcomeUnknown || Unreachable(err) || st.Code() == codes.Canceled
}

// withDoubt marks the error of a change's last attempt if any attempt may have taken effect. Even a refusal then
// proves nothing, because the earlier attempt may be its cause.
func withDoubt(err error, inDoubt bool) error {
	if err == nil || !inDoubt {
		return err
	}
	return WithText(errors.Join(err, ErrUnknown),
		fmt.Sprintf("%v: the change may have taken effect, so check it or repeat the command; last answer: %v", ErrUnknown, err))
}
