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

// Place says on which node a method runs. A node that receives the call elsewhere forwards it.
type Place int

// These are the places. A member is a node that has joined its cluster and opened its replicas. Until then, a node
// refuses every method whose place is neither AnyNode nor NamedNode.
const (
	AnyNode      Place = iota // the node that receives the call
	AnyMember                 // the same, once it is a member
	NamedNode                 // the node in the request's field "node", or else the one that receives the call
	NamedMember               // the same, once it is a member
	NamedReplica              // the node in the request's field "node", or else the shard's leader
	MetaLeader                // the leader of the meta group
	ShardLeader               // the leader of the request's shard
	EntityOwner               // the leader of the shard that owns the request's entity, or its lane's emitter
)

// Named reports whether a request can name the node on which it runs.
func (p Place) Named() bool { return p == NamedNode || p == NamedMember || p == NamedReplica }

// Method says who may call a gRPC method, and where it runs.
type Method struct {
	Permission Permission
	Place      Place
}

// PermissionOf returns the permission for a method, given as "/package.Service/Method". Nobody may call a
// method that is not listed.
func PermissionOf(method string) (permission Permission, listed bool) {
	m, listed := methods[method]
	return m.Permission, listed
}

// MethodOf returns a method's entry in the table.
func MethodOf(method string) Method { return methods[method] }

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
	if err := id.require(methods[method].Permission); err != nil {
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

// methods says who may call each gRPC method, and where it runs.
var methods = map[string]Method{ //nolint:gochecknoglobals // a constant table
	grpc_health_v1.Health_Check_FullMethodName: {Anybody, AnyNode},
	grpc_health_v1.Health_List_FullMethodName:  {Anybody, AnyNode},
	grpc_health_v1.Health_Watch_FullMethodName: {Anybody, AnyNode},

	grpc_reflection_v1.ServerReflection_ServerReflectionInfo_FullMethodName:      {Anybody, AnyNode},
	grpc_reflection_v1alpha.ServerReflection_ServerReflectionInfo_FullMethodName: {Anybody, AnyNode},

	writv1.EntityService_Read_FullMethodName:         {Read, AnyNode},
	writv1.EntityService_ReadStream_FullMethodName:   {Read, AnyNode},
	writv1.EntityService_Outcome_FullMethodName:      {Read, AnyNode},
	writv1.EntityService_Submit_FullMethodName:       {Write, AnyNode},
	writv1.EntityService_SubmitStream_FullMethodName: {Write, AnyNode},
	writv1.EntityService_Cancel_FullMethodName:       {Write, AnyNode},

	writv1.CatalogService_List_FullMethodName:  {Read, AnyNode},
	writv1.CatalogService_Count_FullMethodName: {Read, AnyNode},
	writv1.CatalogService_Show_FullMethodName:  {Read, AnyNode},
	writv1.CatalogService_Watch_FullMethodName: {Read, AnyNode},

	writv1.CatalogService_ReadJournal_FullMethodName:     {Read, AnyNode},
	writv1.CatalogService_GetProjection_FullMethodName:   {Read, AnyNode},
	writv1.CatalogService_ListProjections_FullMethodName: {Read, AnyNode},

	writv1.GuaranteeService_Get_FullMethodName: {Read, AnyNode},

	nodev1.AdminService_Status_FullMethodName:            {View, AnyNode},
	nodev1.AdminService_AuditLanes_FullMethodName:        {View, ShardLeader},
	nodev1.AdminService_ListLanes_FullMethodName:         {View, ShardLeader},
	nodev1.AdminService_CountEvents_FullMethodName:       {View, AnyMember},
	nodev1.AdminService_AuditFindings_FullMethodName:     {View, ShardLeader},
	nodev1.AdminService_ShowLane_FullMethodName:          {View, EntityOwner},
	nodev1.AdminService_ListSagas_FullMethodName:         {View, ShardLeader},
	nodev1.AdminService_ListTimers_FullMethodName:        {View, ShardLeader},
	nodev1.AdminService_ListBusiest_FullMethodName:       {View, NamedMember},
	nodev1.AdminService_ListCrashes_FullMethodName:       {View, NamedNode},
	nodev1.AdminService_ListOutbox_FullMethodName:        {View, ShardLeader},
	nodev1.AdminService_Inspect_FullMethodName:           {View, EntityOwner},
	nodev1.AdminService_ListDefinitions_FullMethodName:   {View, NamedMember},
	nodev1.AdminService_CountCalls_FullMethodName:        {View, ShardLeader},
	nodev1.AdminService_AuditShard_FullMethodName:        {Audit, ShardLeader},
	nodev1.AdminService_DiskProbe_FullMethodName:         {Audit, AnyNode},
	nodev1.AdminService_ReserveStop_FullMethodName:       {ManageCluster, MetaLeader},
	nodev1.AdminService_SetNodeState_FullMethodName:      {ManageCluster, MetaLeader},
	nodev1.AdminService_MoveShard_FullMethodName:         {ManageCluster, MetaLeader},
	nodev1.AdminService_Split_FullMethodName:             {ManageCluster, MetaLeader},
	nodev1.AdminService_CompactReplica_FullMethodName:    {ManageCluster, NamedMember},
	nodev1.AdminService_EraseCallReasons_FullMethodName:  {ManageCluster, ShardLeader},
	nodev1.AdminService_PurgeLog_FullMethodName:          {ManageCluster, NamedMember},
	nodev1.AdminService_DeleteEntities_FullMethodName:    {ManageCluster, AnyMember},
	nodev1.AdminService_Init_FullMethodName:              {ManageCluster, AnyNode},
	nodev1.AdminService_Stage_FullMethodName:             {ManageCluster, MetaLeader},
	nodev1.AdminService_Upgrade_FullMethodName:           {ManageCluster, MetaLeader},
	nodev1.AdminService_Resume_FullMethodName:            {ManageCluster, MetaLeader},
	nodev1.AdminService_Deploy_FullMethodName:            {Deploy, MetaLeader},
	nodev1.AdminService_CheckApp_FullMethodName:          {View, AnyMember},
	nodev1.AdminService_ListApps_FullMethodName:          {View, AnyMember},
	nodev1.AdminService_SetContract_FullMethodName:       {ManageContract, MetaLeader},
	nodev1.AdminService_ForgetCrashes_FullMethodName:     {ManageCrashes, NamedNode},
	nodev1.AdminService_ChangeDefinitions_FullMethodName: {ManageDefinitions, MetaLeader},
	nodev1.AdminService_ChangeLane_FullMethodName:        {ManageLanes, EntityOwner},
	nodev1.AdminService_ChangeSaga_FullMethodName:        {ManageLanes, EntityOwner},
	nodev1.AdminService_ChangeTimer_FullMethodName:       {ManageLanes, EntityOwner},
	nodev1.AdminService_PauseDestination_FullMethodName:  {ManageLanes, MetaLeader},
	nodev1.AdminService_SettleCall_FullMethodName:        {ManageLanes, EntityOwner},
	nodev1.AdminService_RepairEntity_FullMethodName:      {Repair, EntityOwner},
	nodev1.AdminService_AcceptKinds_FullMethodName:       {Repair, NamedMember},
	nodev1.AdminService_RecordKinds_FullMethodName:       {Nodes, MetaLeader},
	nodev1.AdminService_GetSchemaHistory_FullMethodName:  {Read, AnyNode},

	nodev1.BackupService_ReadMeta_FullMethodName:   {ManageBackups, MetaLeader},
	nodev1.BackupService_NoteIndex_FullMethodName:  {ManageBackups, ShardLeader},
	nodev1.BackupService_CopyShard_FullMethodName:  {ManageBackups, ShardLeader},
	nodev1.BackupService_ReadLog_FullMethodName:    {ManageBackups, NamedReplica},
	nodev1.BackupService_KeepLog_FullMethodName:    {ManageBackups, NamedNode},
	nodev1.BackupService_NoteBackup_FullMethodName: {ManageBackups, MetaLeader},

	nodev1.BackupService_CopyShardRenewing_FullMethodName: {ManageBackups, ShardLeader},

	sourcev1.SourceService_Status_FullMethodName: {View, AnyNode},
	sourcev1.SourceService_Retry_FullMethodName:  {ManageDefinitions, AnyNode},
	sourcev1.SourceService_Forget_FullMethodName: {ManageDefinitions, AnyNode},
	sourcev1.SourceService_Seek_FullMethodName:   {ManageDefinitions, AnyNode},

	nodev1.SecurityService_ListOrders_FullMethodName: {View, AnyMember},
	nodev1.SecurityService_Keys_FullMethodName:       {View, AnyMember},
	nodev1.SecurityService_OwnKeys_FullMethodName:    {Nodes, AnyNode},
	nodev1.SecurityService_NoteOrders_FullMethodName: {Nodes, AnyMember},
	nodev1.SecurityService_WhoAmI_FullMethodName:     {Read, AnyNode},

	nodev1.JobService_StartJob_FullMethodName:        {Repair, AnyNode},
	nodev1.JobService_ChangeJob_FullMethodName:       {Repair, AnyNode},
	nodev1.JobService_GetJob_FullMethodName:          {View, AnyNode},
	nodev1.JobService_ListJobs_FullMethodName:        {View, AnyNode},
	nodev1.JobService_ListJobFailures_FullMethodName: {View, AnyNode},
	nodev1.JobService_RemoveTenant_FullMethodName:    {ManageCluster, AnyNode},

	nodev1.TenantService_ListTenants_FullMethodName:  {View, AnyNode},
	nodev1.TenantService_CountStored_FullMethodName:  {View, AnyNode},
	nodev1.TenantService_NodeLoad_FullMethodName:     {Nodes, AnyNode},
	nodev1.TenantService_FindCommands_FullMethodName: {View, AnyNode},

	nodev1.NodeService_Forward_FullMethodName:       {Nodes, AnyNode},
	nodev1.NodeService_DeliverBatch_FullMethodName:  {Nodes, AnyNode},
	nodev1.NodeService_Promise_FullMethodName:       {Nodes, AnyNode},
	nodev1.NodeService_Register_FullMethodName:      {Nodes, AnyMember},
	nodev1.NodeService_ReplicaStatus_FullMethodName: {Nodes, AnyMember},
	nodev1.NodeService_Report_FullMethodName:        {Nodes, AnyMember},
	nodev1.NodeService_LookupLanes_FullMethodName:   {Nodes, AnyMember},
	nodev1.NodeService_NoteCrashes_FullMethodName:   {Nodes, AnyMember},
	nodev1.NodeService_Guarantee_FullMethodName:     {Nodes, AnyNode},
	nodev1.NodeService_Search_FullMethodName:        {Nodes, AnyNode},
	nodev1.NodeService_Redeliver_FullMethodName:     {Nodes, AnyMember},
	nodev1.NodeService_RaiseFormat_FullMethodName:   {Nodes, AnyMember},
	nodev1.NodeService_ShardSagas_FullMethodName:    {Nodes, AnyMember},
	nodev1.NodeService_CountWaiting_FullMethodName:  {Nodes, AnyMember},
	nodev1.NodeService_SourceBacklog_FullMethodName: {Nodes, AnyNode},

	nodev1.ForwardService_ForwardStream_FullMethodName: {Nodes, AnyNode},

	nodev1.MeshService_Tunnel_FullMethodName: {Nodes, AnyNode},

	nodev1.MonitorService_Activity_FullMethodName:       {View, AnyMember},
	nodev1.MonitorService_OwnActivity_FullMethodName:    {Nodes, AnyNode},
	nodev1.MonitorService_Application_FullMethodName:    {View, AnyMember},
	nodev1.MonitorService_OwnApplication_FullMethodName: {Nodes, AnyNode},
	nodev1.MonitorService_Failures_FullMethodName:       {View, AnyMember},
	nodev1.MonitorService_OwnFailures_FullMethodName:    {Nodes, AnyNode},
	nodev1.MonitorService_OwnAttempts_FullMethodName:    {Nodes, AnyMember},
}
