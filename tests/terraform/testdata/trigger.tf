# This is not in everything.tf, because the first released provider also applies that file.
resource "flotilla_trigger" "carts" {
  namespace      = flotilla_queue.mails.namespace
  name           = "carts"
  prefix         = "carts/"
  queue          = flotilla_queue.mails.name
  kinds          = ["expire", "delete"]
  include_values = true
}
