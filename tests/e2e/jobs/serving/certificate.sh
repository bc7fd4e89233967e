# shellcheck shell=bash
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -keyout key.pem -out cert.pem \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
sed -i "s|^\[http\]|&\ntls_cert = '$PWD/cert.pem'\ntls_key = '$PWD/key.pem'|" "$NODE0.toml"
