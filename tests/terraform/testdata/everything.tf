# Durations, times and content types deliberately differ from the server's spelling.

resource "flotilla_tenant" "acme" {
  name        = "acme"
  description = "Acme"
  plan        = "free"
  weight      = 2
  limits      = { requests_per_second = 500, stored_bytes_max = 10 * 1024 * 1024 * 1024 }
}

resource "flotilla_api_key" "acme" {
  tenant      = flotilla_tenant.acme.name
  description = "full access"
}

resource "flotilla_namespace" "shop" {
  name                = "shop"
  deletion_protection = true
}

resource "flotilla_api_key" "worker" {
  description = "worker"
  expires_at  = "2099-01-31T09:00:00+01:00"
  allow_list  = ["127.0.0.1", "2001:db8::/32"]
  permissions = [
    { actions = ["watch", "read"], namespace = flotilla_namespace.shop.name, prefix = "flags/" },
    { actions = ["queue-receive", "queue-push"] },
  ]
}

resource "flotilla_issuer" "ci" {
  name   = "ci"
  issuer = "https://127.0.0.1:1"
  rules  = [{ claims = { sub = "repo:acme/*" }, permissions = [{ actions = ["config-publish"] }] }]
}

resource "flotilla_allow_list" "office" {
  ranges = ["192.0.2.0/24", "127.0.0.0/8"]
}

resource "flotilla_queue" "dead" {
  namespace = flotilla_namespace.shop.name
  name      = "mails/dead"
}

resource "flotilla_queue" "mails" {
  namespace                   = flotilla_namespace.shop.name
  name                        = "mails"
  visibility                  = "120s"
  retention                   = "2w"
  delay                       = "1500ms"
  dedup_window                = "1h30m"
  deliveries_max              = 5
  dead_letter_queue           = flotilla_queue.dead.name
  messages_max                = 1000
  in_flight_max               = 20
  group_in_flight_max         = 2
  deliveries_per_second       = 0.1
  group_deliveries_per_second = 1 / 60
  fifo                        = false
}

resource "flotilla_push_target" "mails" {
  namespace   = flotilla_queue.mails.namespace
  queue       = flotilla_queue.mails.name
  url         = "http://127.0.0.1:1/jobs"
  headers     = { x-team = "shop" }
  timeout     = "60s"
  concurrency = 4
}

resource "flotilla_schedule" "digest" {
  namespace  = flotilla_queue.mails.namespace
  name       = "digest"
  cron       = "0 7 29 2 *"
  zone       = "Europe/Berlin"
  queue      = flotilla_queue.mails.name
  body       = "grüße\r\n"
  attributes = { kind = "digest" }
  group      = "all"
  priority   = 3
  overlap    = "queue-one"
  catch_up   = 0
  jitter     = "60s"
  ends_at    = "2099-01-31T09:00:00+01:00"
}

resource "flotilla_schedule" "cleanup" {
  name  = "cleanup"
  every = "24h"
  queue = "jobs"
}

resource "flotilla_config_document" "limits" {
  namespace    = flotilla_namespace.shop.name
  name         = "app/limits"
  content_type = "yaml"
  body         = "\ufefforders_max: 10\r\n"
  schema       = jsonencode({ required = ["orders_max"] })
}
