# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# IMAGE has only BusyBox, whose httpd serves one of its files.
cat > smol.yaml <<END
name: smol
image: $IMAGE
run: exec httpd -f -p 127.0.0.1:\$PORT -h /app
service: { ready: /show }
END
causeway service up smol.yaml --wait --timeout "${WAIT_S}s"
prints 'echo' curl -fsS --noproxy '*' -H "Authorization: Bearer $(causeway service key create smol app)" "$(shown "s['url']")show"
causeway service down smol --yes --wait --timeout "${WAIT_S}s"
