// Package etcdusers maps the users and roles of the etcd Auth API to tenants and API keys.
package etcdusers
