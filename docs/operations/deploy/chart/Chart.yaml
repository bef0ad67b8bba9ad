apiVersion: v2
name: atomix
description: A cluster of Atomix servers, for locks, elections, task queues and shared state.
version: 0.3.0
appVersion: 0.3.0
# The time zone of a CronJob is stable since this version.
kubeVersion: ">=1.27.0-0"
