module woodpecker-peer

go 1.24
