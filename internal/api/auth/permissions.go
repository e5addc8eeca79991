package auth

import (
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// Permission allows a caller to call a group of methods. The string is the permission's name, as written in
// the token table.
type Permission string

// These are the permissions. View and all that are declared after it are operator permissions. An operator
// permission implies View and applies to all tenants and kinds, unless it is Deploy or Work. Every token
// implicitly has Read.
//
// A token with Operate gets neither View nor Read implicitly. It has View only if it lists View, and has Read
// only if it lists Read, Write or View.
const (
	Anybody Permission = "anybody" // no token is needed
	Nodes   Permission = "nodes"   // only other nodes, never a token

	Read  Permission = "read"
	Write Permission = "write"

	View              Permission = "view"
	Audit             Permission = "audit" // changes nothing, but keeps disks busy
	ManageCluster     Permission = "cluster"
	ManageContract    Permission = "contract"
	ManageLanes       Permission = "lanes"
	ManageDefinitions Permission = "definitions"
	ManageCrashes     Permission = "crashes"
	ManageBackups     Permission = "backup"
	// Deploy allows deploying and removing apps. Work allows connecting as a worker, which handles the
	// entities of its kinds in all tenants. A token's "kinds" list can restrict both permissions to some
	// kinds. That is possible because, unlike the other operator permissions, they do not imply View, which
	// covers all kinds.
	Deploy Permission = "deploy"
	Work   Permission = "work"
	// Repair allows changing stored data in ways that clients cannot: repairing entities, sending private
	// commands, and accepting a binary that would misread data.
	Repair Permission = "repair"
	// Pause allows pausing and resuming sinks and sources. It is a subset of ManageDefinitions.
	Pause Permission = "pause"
	// Operate allows running the cluster without seeing customers' data. operate.go lists its methods.
	Operate Permission = "operate"
)

// tokenPermissions returns the permissions that a token can have.
func tokenPermissions() []Permission { return append(adminPermissions(), Deploy, Work, Pause, Operate) }

// adminPermissions returns the permissions of an admin token, which together allow every operation.
func adminPermissions() []Permission {
	return []Permission{Read, Write, View, Audit, ManageCluster, ManageContract, ManageLanes, ManageDefinitions, ManageCrashes, ManageBackups, Repair}
}

func (r Permission) operators() bool { return r != Anybody && r != Nodes && r != Read && r != Write }

// grantsView reports whether the permission implies View, and so applies to all kinds and tenants.
func (r Permission) grantsView() bool { return r.operators() && r != Deploy && r != Work }

// Audited reports whether calls that need this permission go into the audit log.
func (r Permission) Audited() bool { return r.operators() && r != View && r != Audit }

// PermissionOf returns the permission for a method, given as "/package.Service/Method". Nobody may call a
// method that is not listed.
func PermissionOf(method string) (permission Permission, listed bool) {
	permission, listed = permissions[method]
	return permission, listed
}

// AllowMethod returns DENIED unless the caller may call a gRPC method. The request is nil for a stream. The
// services for clients check the tenant and the kind of a request themselves.
func (id Identity) AllowMethod(method string, request proto.Message) error {
	if id.May(Operate) && operateMethods[method] || id.May(Pause) && onlyPauses(request) {
		return nil
	}
	if id.May(Deploy) && (method == nodev1.AdminService_ListApps_FullMethodName || method == nodev1.AdminService_CheckApp_FullMethodName) {
		return nil
	}
	// A deploy checks the stored values of its kinds.
	if r, ok := request.(*nodev1.CountStoredRequest); ok && len(r.GetDescriptors()) > 0 && r.GetKind() != "" && id.Allow(Deploy, r.GetKind()) == nil {
		return nil
	}
	if err := id.require(permissions[method]); err != nil {
		return err
	}
	if r, ok := request.(*nodev1.DeleteEntitiesRequest); ok {
		return id.allowDeletion(r.GetTenant())
	}
	if r, ok := request.(*nodev1.RemoveTenantRequest); ok && !r.GetDryRun() {
		return id.allowDeletion(r.GetTenant())
	}
	if r, ok := request.(*nodev1.RepairEntityRequest); ok && r.IfVersion != nil {
		id.Tenant = rpc.ShortText(r.GetEntity().GetTenant(), tenantBytes)
		if id.Tenant != r.GetEntity().GetTenant() || !id.actsForTenant() {
			return id.errTenant()
		}
	}
	return nil
}

// allowDeletion returns DENIED unless the token may delete the entities of a tenant. It may if the tenant is
// in the token's "tenants" list, or if the tenant is the token's own and the token has Write. Write is
// required because every token has a tenant of its own, even a token that is meant only to drain nodes.
func (id Identity) allowDeletion(tenant string) error {
	if id.lists(tenant) || tenant == id.own && id.May(Write) {
		return nil
	}
	return model.Errorf(model.Denied, `the token may not delete entities of the tenant %q: use one with the permission %q and "tenants": ["*"], `+
		`or one of that tenant with the permissions %[2]q and %q`, rpc.ShortText(tenant, tenantBytes), ManageCluster, Write)
}

// onlyPauses reports whether a request does nothing but pause or resume sinks or sources.
func onlyPauses(request proto.Message) bool {
	r, ok := request.(*nodev1.ChangeDefinitionsRequest)
	return ok && proto.Equal(r, &nodev1.ChangeDefinitionsRequest{Class: r.GetClass(), Pause: r.GetPause(), Resume: r.GetResume(), Confirmed: r.GetConfirmed(), DryRun: r.GetDryRun()})
}

var permissions = map[string]Permission{ //nolint:gochecknoglobals // a constant table
	grpc_health_v1.Health_Check_FullMethodName: Anybody,
	grpc_health_v1.Health_List_FullMethodName:  Anybody,
	grpc_health_v1.Health_Watch_FullMethodName: Anybody,

	grpc_reflection_v1.ServerReflection_ServerReflectionInfo_FullMethodName:      Anybody,
	grpc_reflection_v1alpha.ServerReflection_ServerReflectionInfo_FullMethodName: Anybody,

	writv1.EntityService_Read_FullMethodName:         Read,
	writv1.EntityService_ReadStream_FullMethodName:   Read,
	writv1.EntityService_Outcome_FullMethodName:      Read,
	writv1.EntityService_Submit_FullMethodName:       Write,
	writv1.EntityService_SubmitStream_FullMethodName: Write,
	writv1.EntityService_Cancel_FullMethodName:       Write,

	writv1.CatalogService_List_FullMethodName:  Read,
	writv1.CatalogService_Count_FullMethodName: Read,
	writv1.CatalogService_Show_FullMethodName:  Read,
	writv1.CatalogService_Watch_FullMethodName: Read,

	writv1.CatalogService_ReadJournal_FullMethodName:     Read,
	writv1.CatalogService_GetProjection_FullMethodName:   Read,
	writv1.CatalogService_ListProjections_FullMethodName: Read,

	writv1.GuaranteeService_Get_FullMethodName: Read,

	nodev1.AdminService_Status_FullMethodName:            View,
	nodev1.AdminService_AuditLanes_FullMethodName:        View,
	nodev1.AdminService_ListLanes_FullMethodName:         View,
	nodev1.AdminService_CountEvents_FullMethodName:       View,
	nodev1.AdminService_AuditFindings_FullMethodName:     View,
	nodev1.AdminService_ShowLane_FullMethodName:          View,
	nodev1.AdminService_ListSagas_FullMethodName:         View,
	nodev1.AdminService_ListTimers_FullMethodName:        View,
	nodev1.AdminService_ListBusiest_FullMethodName:       View,
	nodev1.AdminService_ListCrashes_FullMethodName:       View,
	nodev1.AdminService_ListOutbox_FullMethodName:        View,
	nodev1.AdminService_Inspect_FullMethodName:           View,
	nodev1.AdminService_ListDefinitions_FullMethodName:   View,
	nodev1.AdminService_CountCalls_FullMethodName:        View,
	nodev1.AdminService_AuditShard_FullMethodName:        Audit,
	nodev1.AdminService_DiskProbe_FullMethodName:         Audit,
	nodev1.AdminService_ReserveStop_FullMethodName:       ManageCluster,
	nodev1.AdminService_SetNodeState_FullMethodName:      ManageCluster,
	nodev1.AdminService_MoveShard_FullMethodName:         ManageCluster,
	nodev1.AdminService_Split_FullMethodName:             ManageCluster,
	nodev1.AdminService_CompactReplica_FullMethodName:    ManageCluster,
	nodev1.AdminService_EraseCallReasons_FullMethodName:  ManageCluster,
	nodev1.AdminService_PurgeLog_FullMethodName:          ManageCluster,
	nodev1.AdminService_DeleteEntities_FullMethodName:    ManageCluster,
	nodev1.AdminService_Init_FullMethodName:              ManageCluster,
	nodev1.AdminService_Stage_FullMethodName:             ManageCluster,
	nodev1.AdminService_Upgrade_FullMethodName:           ManageCluster,
	nodev1.AdminService_Resume_FullMethodName:            ManageCluster,
	nodev1.AdminService_Deploy_FullMethodName:            Deploy,
	nodev1.AdminService_CheckApp_FullMethodName:          View,
	nodev1.AdminService_ListApps_FullMethodName:          View,
	nodev1.AdminService_SetContract_FullMethodName:       ManageContract,
	nodev1.AdminService_ForgetCrashes_FullMethodName:     ManageCrashes,
	nodev1.AdminService_ChangeDefinitions_FullMethodName: ManageDefinitions,
	nodev1.AdminService_ChangeLane_FullMethodName:        ManageLanes,
	nodev1.AdminService_ChangeSaga_FullMethodName:        ManageLanes,
	nodev1.AdminService_ChangeTimer_FullMethodName:       ManageLanes,
	nodev1.AdminService_PauseDestination_FullMethodName:  ManageLanes,
	nodev1.AdminService_SettleCall_FullMethodName:        ManageLanes,
	nodev1.AdminService_RepairEntity_FullMethodName:      Repair,
	nodev1.AdminService_AcceptKinds_FullMethodName:       Repair,
	nodev1.AdminService_RecordKinds_FullMethodName:       Nodes,
	nodev1.AdminService_GetSchemaHistory_FullMethodName:  Read,

	nodev1.BackupService_ReadMeta_FullMethodName:   ManageBackups,
	nodev1.BackupService_NoteIndex_FullMethodName:  ManageBackups,
	nodev1.BackupService_CopyShard_FullMethodName:  ManageBackups,
	nodev1.BackupService_ReadLog_FullMethodName:    ManageBackups,
	nodev1.BackupService_KeepLog_FullMethodName:    ManageBackups,
	nodev1.BackupService_NoteBackup_FullMethodName: ManageBackups,

	nodev1.BackupService_CopyShardRenewing_FullMethodName: ManageBackups,

	sourcev1.SourceService_Status_FullMethodName: View,
	sourcev1.SourceService_Retry_FullMethodName:  ManageDefinitions,
	sourcev1.SourceService_Forget_FullMethodName: ManageDefinitions,
	sourcev1.SourceService_Seek_FullMethodName:   ManageDefinitions,

	nodev1.SecurityService_ListOrders_FullMethodName: View,
	nodev1.SecurityService_Keys_FullMethodName:       View,
	nodev1.SecurityService_OwnKeys_FullMethodName:    Nodes,
	nodev1.SecurityService_NoteOrders_FullMethodName: Nodes,
	nodev1.SecurityService_WhoAmI_FullMethodName:     Read,

	nodev1.JobService_StartJob_FullMethodName:        Repair,
	nodev1.JobService_ChangeJob_FullMethodName:       Repair,
	nodev1.JobService_GetJob_FullMethodName:          View,
	nodev1.JobService_ListJobs_FullMethodName:        View,
	nodev1.JobService_ListJobFailures_FullMethodName: View,
	nodev1.JobService_RemoveTenant_FullMethodName:    ManageCluster,

	nodev1.TenantService_ListTenants_FullMethodName:  View,
	nodev1.TenantService_CountStored_FullMethodName:  View,
	nodev1.TenantService_NodeLoad_FullMethodName:     Nodes,
	nodev1.TenantService_FindCommands_FullMethodName: View,

	nodev1.NodeService_Forward_FullMethodName:       Nodes,
	nodev1.NodeService_DeliverBatch_FullMethodName:  Nodes,
	nodev1.NodeService_Promise_FullMethodName:       Nodes,
	nodev1.NodeService_Register_FullMethodName:      Nodes,
	nodev1.NodeService_ReplicaStatus_FullMethodName: Nodes,
	nodev1.NodeService_Report_FullMethodName:        Nodes,
	nodev1.NodeService_LookupLanes_FullMethodName:   Nodes,
	nodev1.NodeService_NoteCrashes_FullMethodName:   Nodes,
	nodev1.NodeService_Guarantee_FullMethodName:     Nodes,
	nodev1.NodeService_Search_FullMethodName:        Nodes,
	nodev1.NodeService_Redeliver_FullMethodName:     Nodes,
	nodev1.NodeService_RaiseFormat_FullMethodName:   Nodes,
	nodev1.NodeService_ShardSagas_FullMethodName:    Nodes,
	nodev1.NodeService_CountWaiting_FullMethodName:  Nodes,
	nodev1.NodeService_SourceBacklog_FullMethodName: Nodes,

	nodev1.ForwardService_ForwardStream_FullMethodName: Nodes,

	nodev1.MeshService_Tunnel_FullMethodName: Nodes,

	nodev1.MonitorService_Activity_FullMethodName:       View,
	nodev1.MonitorService_OwnActivity_FullMethodName:    Nodes,
	nodev1.MonitorService_Application_FullMethodName:    View,
	nodev1.MonitorService_OwnApplication_FullMethodName: Nodes,
	nodev1.MonitorService_Failures_FullMethodName:       View,
	nodev1.MonitorService_OwnFailures_FullMethodName:    Nodes,
	nodev1.MonitorService_OwnAttempts_FullMethodName:    Nodes,
}
