apiVersion: v2
name: causeway
description: A Causeway region, with a node, its standby and plugins
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
