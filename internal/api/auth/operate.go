package auth

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// This file defines the permission Operate, which allows running a cluster without seeing customers' data.
// Customers' data means the ids, states, keys, events and journals of entities, and any text that may quote
// them. It does not include the names of tenants, kinds, sinks and sources.

// operateMethods are the methods that Operate allows. They must be unary, so that [Identity.Redact] sees
// their responses.
var operateMethods = map[string]bool{ //nolint:gochecknoglobals // a constant table
	writv1.GuaranteeService_Get_FullMethodName: true,

	nodev1.AdminService_Status_FullMethodName:           true,
	nodev1.AdminService_AuditShard_FullMethodName:       true,
	nodev1.AdminService_AuditFindings_FullMethodName:    true,
	nodev1.AdminService_CountEvents_FullMethodName:      true,
	nodev1.AdminService_CountCalls_FullMethodName:       true,
	nodev1.AdminService_DiskProbe_FullMethodName:        true,
	nodev1.AdminService_SetNodeState_FullMethodName:     true,
	nodev1.AdminService_ReserveStop_FullMethodName:      true,
	nodev1.AdminService_MoveShard_FullMethodName:        true,
	nodev1.AdminService_Split_FullMethodName:            true,
	nodev1.AdminService_CompactReplica_FullMethodName:   true,
	nodev1.AdminService_EraseCallReasons_FullMethodName: true,
	nodev1.AdminService_PurgeLog_FullMethodName:         true,
	nodev1.AdminService_Init_FullMethodName:             true,
	nodev1.AdminService_Stage_FullMethodName:            true,
	nodev1.AdminService_Upgrade_FullMethodName:          true,
	nodev1.AdminService_Resume_FullMethodName:           true,

	nodev1.MonitorService_Activity_FullMethodName:   true,
	nodev1.SecurityService_Keys_FullMethodName:      true,
	nodev1.SecurityService_WhoAmI_FullMethodName:    true,
	nodev1.TenantService_ListTenants_FullMethodName: true,
}

// exposesData reports whether an operator's permission implies access to customers' data. A permission does
// so if it is useless without that access, or if it gives that access indirectly. For example, whoever can
// define a sink can send events to any address.
func (r Permission) exposesData() bool {
	return r.operators() && !slices.Contains([]Permission{Operate, Audit, ManageCluster, ManageContract}, r)
}

// Redacts reports whether the responses of a method must pass through [Identity.Redact].
func Redacts(method string) bool { return operateMethods[method] }

// hidden is shown in place of a text that the caller is not allowed to see.
const hidden = `(hidden: it needs the permission "view")`

// Redact returns a copy of a response without customers' data, if the caller has the permission Operate but
// not View. Otherwise it returns the response itself. It never changes the original, whose parts may be
// shared.
func (id Identity) Redact(response proto.Message) proto.Message {
	if !id.May(Operate) || id.May(View) {
		return response
	}
	response = proto.Clone(response)
	switch r := response.(type) {
	case *nodev1.StatusResponse:
		redactMeta(r.GetMeta())
		redactProblems(r.GetProblems())
	case *nodev1.AuditShardResponse:
		hideAll(r.GetFindings())
		hideAll(r.GetLanes().GetFindings())
	case *nodev1.AuditFindingsResponse:
		hideAll(r.GetFindings())
	case *nodev1.ResumeResponse:
		hide(&r.WaitingFor)
	case *writv1.Guarantee:
		for _, clause := range r.GetClauses() {
			clause.Evidence = nil
		}
		redactPreconditions(r.GetPreconditions())
		redactProblems(r.GetProblems())
	}
	return response
}

// RedactBadValues leaves only the counts in the result of a deploy's check, unless the caller has the permission View.
// It keeps a blank example of each field, because the check finds the fields with bad values by their examples.
func (id Identity) RedactBadValues(found *nodev1.BadValues, kind string) {
	if found == nil || id.May(View) {
		return
	}
	found.Examples = nil
	for _, field := range slices.Sorted(maps.Keys(found.GetCounts())) {
		found.Examples = append(found.Examples, &nodev1.BadValue{Kind: kind, Field: field, Problem: hidden})
	}
}

func redactMeta(meta *nodev1.MetaState) {
	for _, paused := range meta.GetPaused() {
		hide(&paused.Id)
		hide(&paused.Reason)
	}
	for _, crash := range meta.GetCrashes() {
		hide(&crash.What)
	}
	for _, restore := range meta.GetRestores() {
		hide(&restore.WaitingFor)
		restore.Losses = nil // its hashes could confirm a guessed id
	}
	if meta != nil {
		meta.AuditLog, meta.KindRecords, meta.SchemaHistory = nil, nil, nil
	}
}

// redactPreconditions hides the reasons why the guarantee's preconditions fail, because they may name
// entities. It keeps the reasons of the preconditions that are known to mention only nodes and shards.
func redactPreconditions(preconditions []*writv1.Precondition) {
	for _, p := range preconditions {
		switch p.GetName() {
		case "window_agreed", "window_covers_retries", "leaders_known", "meta_group", "replicas_complete", "nodes_connected",
			"storage_sound", "disk_space", "clocks_agree", "zones_redundant", "kinds_compatible":
		default:
			hideAll(p.GetReasons())
		}
	}
}

func redactProblems(list []*writv1.Problem) {
	for _, p := range list {
		if problem.Private(p) {
			hide(&p.Message)
		}
		if s := p.GetSubject(); s != nil {
			hide(&s.Id)
			hide(&s.Job)
		}
	}
}

func hide(text *string) {
	if *text != "" {
		*text = hidden
	}
}

func hideAll(texts []string) {
	for i := range texts {
		hide(&texts[i])
	}
}
