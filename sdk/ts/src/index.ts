/**
 * The Flotilla client, with its option and result types.
 *
 * @module @flotilla/client
 */

export type { AllowList, AllowListOptions, AuditEntry, AuditOptions, SetAllowListOptions, SettingOptions } from "./account.js";
export type { ApiKeyInfo, ApiKeyLimits, ApiKeyOptions, RotateOptions } from "./apikey.js";
export { pick } from "./balance.js";
export type { Data, Keys } from "./bytes.js";
export type { CallOptions } from "./call.js";
export type { Change, ChangeBatch } from "./change.js";
export type { Claim, ClaimOptions } from "./claim.js";
export { Client, createClient, Namespace } from "./client.js";
export type { ClientProcess } from "./client-process.js";
export { type ConfigChangeOptions, Configs, type PublishOptions, type RollbackOptions, type RolloutOptions } from "./config.js";
export type { ConfigRejection, ConfigStatus } from "./config-status.js";
export type { Subject } from "./config-version.js";
export {
  type ConfigDetails,
  type ConfigInfo,
  ConfigVersion,
  type DocumentOptions,
  type PublishedVersion,
  type Rollout,
  type RolloutInfo,
} from "./config-version.js";
export { type ConfigStore, type WatchConfigOptions, WatchedConfig } from "./config-watch.js";
export type { ClientOptions } from "./connect.js";
export type { ConsumeOptions } from "./consume.js";
export type { Credential, Token } from "./credential.js";
export { deferAck, retryAfter, snooze } from "./delay.js";
export { Elections, type Leader, Leadership } from "./election.js";
export { Entry, type EntryWithTtl } from "./entry.js";
export * from "./errors.js";
export type { Reason } from "./gen/flotilla/v1/error_pb.js";
export type { Limits, Usage } from "./gen/flotilla/v1/tenant_pb.js";
export type { ClientState } from "./health.js";
export type { HealthState, Instance, InstanceOptions } from "./instance.js";
export type { IssuerInfo, IssuerOptions, IssuerRule } from "./issuer.js";
export { JobError, type JobFailure, type JobInfo, type JobState, type JobSummary } from "./job-info.js";
export type { JobRef, WaitJobOptions } from "./job-lookup.js";
export { type Job, type JobKind, type JobKindWithResult, Jobs, jobKind, newJob, PushJobs } from "./jobs.js";
export { json } from "./json.js";
export { type KeyChange, parseKeyChange } from "./key-change.js";
export { KV } from "./kv.js";
export type {
  AddOptions,
  ChangeOptions,
  Condition,
  DeleteOptions,
  ExtendTtlOptions,
  Fence,
  PutOptions,
  RangeOptions,
  RangeQuery,
  ReadOptions,
} from "./kv-options.js";
export { type TypedEntry, type TypedEntryWithTtl, TypedKV, type UpdateOptions } from "./kv-typed.js";
export { type GrantOptions, Lease, type LeaseInfo, Leases } from "./lease.js";
export { Live, type LiveOptions } from "./live.js";
export { type Lock, type LockClaim, type LockInfo, type LockOptions, Locks } from "./lock.js";
export {
  type Delivery,
  type JobDelivery,
  Message,
  type MessageOptions,
  type NackOptions,
  type NewMessage,
  type PushInfo,
  StoredMessage,
} from "./message.js";
export type { Partition, Work, WorkOptions } from "./partition.js";
export { permanent } from "./permanent.js";
export type { ActionName, Permission } from "./permission.js";
export {
  type LambdaEvent,
  type LambdaResult,
  lambdaPushHandler,
  type NodeRequest,
  type NodeResponse,
  nodePushHandler,
  type PushCallback,
  type PushHandlerOptions,
  pushHandler,
} from "./push-handler.js";
export type { PushAttempt, PushSettings, PushTargetDetails, PushTargetInfo } from "./push-info.js";
export { type PushTargetOptions, PushTargets } from "./push-targets.js";
export { type PushedMessage, type PushHeaders, PushVerifier } from "./push-verify.js";
export {
  type MessageInfo,
  type MessageState,
  Queue,
  type ReceiveOptions,
  type SendAllOptions,
  type SendOptions,
  type SendOutcome,
  type SendResult,
} from "./queue.js";
export type {
  GroupLimits,
  GroupList,
  PauseOptions,
  PauseResult,
  QueueGroup,
  QueuePause,
  SetGroupLimitsOptions,
  UnpauseOptions,
} from "./queue-control.js";
export type { QueueCounts, QueueInfo, QueueSettings } from "./queue-info.js";
export type { UniqueOptions } from "./queue-unique.js";
export type { QuotaReport, QuotaUsage } from "./quota.js";
export type { RateLimit, RateLimitCondition, RateLimitResult } from "./rate-limit.js";
export { type RateLimitCallOptions, RateLimiter, type RateLimiterOptions } from "./rate-limiter.js";
export { type RegisterOptions, Registration } from "./registration.js";
export { Registry, type ResolveOptions, type ServiceInfo, type ServiceSettings } from "./registry.js";
export { Schedules } from "./schedule.js";
export type { Run, ScheduleInfo, ScheduleMessage, ScheduleOptions, When } from "./schedule-info.js";
export type { Schema, SchemaResult } from "./schema.js";
export { ServiceCache, type ServiceCacheOptions } from "./service-cache.js";
export type { If, Step, Transaction } from "./step.js";
export { type NamespaceInfo, Tenant, type TokenOptions, type UsageHour } from "./tenant.js";
export type { StepResult, TransactionResult } from "./transaction.js";
export { type TriggerInfo, type TriggerOptions, type TriggerSettings, Triggers } from "./triggers.js";
export type { WatchOptions } from "./watch.js";
export {
  type PartitionInfo,
  type WorkerInfo,
  type WorkGroupDetails,
  type WorkGroupInfo,
  type WorkGroupSettings,
  WorkGroups,
} from "./workgroup.js";
