# One team on a secured cluster: its topics, its user, its ACLs and its quota.
# docs/secure/teams.md explains how to apply this file.

terraform {
  required_providers {
    kafka = {
      source  = "Mongey/kafka"
      version = "~> 0.13"
    }
  }
}

variable "bootstrap_servers" {
  type = list(string)
}

variable "shop_password" {
  type      = string
  sensitive = true
}

# The provider reads its login from KAFKA_SASL_USERNAME and KAFKA_SASL_PASSWORD, and the CA from KAFKA_CA_CERT.
provider "kafka" {
  bootstrap_servers = var.bootstrap_servers
  sasl_mechanism    = "scram-sha512"
}

resource "kafka_topic" "orders" {
  name               = "shop.orders"
  partitions         = 6
  replication_factor = 3
  config = {
    "retention.ms"        = "604800000"
    "min.insync.replicas" = "2"
  }
}

resource "kafka_user_scram_credential" "shop" {
  username         = "shop"
  scram_mechanism  = "SCRAM-SHA-512"
  scram_iterations = 8192
  password         = var.shop_password
}

resource "kafka_acl" "shop" {
  for_each                     = toset(["Topic", "Group", "TransactionalID"])
  resource_type                = each.key
  resource_name                = "shop."
  resource_pattern_type_filter = "Prefixed"
  acl_principal                = "User:shop"
  acl_host                     = "*"
  acl_operation                = "All"
  acl_permission_type          = "Allow"
}

resource "kafka_quota" "shop" {
  entity_type = "user"
  entity_name = "shop"
  config = {
    "producer_byte_rate" = "5242880"
    "consumer_byte_rate" = "20971520"
  }
}
