# The key that this release added.
configVersion: v2
eyrie:
  storage:
    caCertPath: /etc/heron/ca.pem
