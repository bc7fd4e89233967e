# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

mkdir export; echo patients > export/records
elsewhere='cannot be in r0, which would store it; submit it to r1 instead'
fields='inputs: [{ path: records, from: export/records }]\nplacement: { residency: [CN-LN] }'

# is_uploaded: the node has the file.
is_uploaded() { api "artifacts/sha256:$(sha256sum < export/records | cut -c1-64)" "$URL" "$NODE0"; }

# Each kind of work is refused, and names the region that may have it.
fails 1 "$elsewhere" task single true "$fields"
fails 1 "$elsewhere" task quiet true "$fields" --quiet
fails 1 "$elsewhere" task array true "$fields\narray: { indices: 0-1 }"
fails 1 "$elsewhere" task classified true "${fields/residency: \[CN-LN\]/classification: secret}"
fails 2 'unknown here' task unknown true "${fields/residency: \[CN-LN\]/classification: other}"
fails 1 "$elsewhere" causeway data put records export --residency CN-LN

printf 'name: desk\n%b\n' "$fields" > desk.yaml
fails 1 "$elsewhere" causeway workspace create desk --file desk.yaml
printf 'name: web\nrun: "true"\nservice: { port: 8000 }\n%b\n' "$fields" > web.yaml
fails 1 "$elsewhere" causeway service up web.yaml

causeway volume create scratch --size 10MiB --region r1
fails 1 "$elsewhere" causeway volume snapshot scratch --residency CN-LN --yes

causeway project create clinic
fails 1 'create the project in r1' causeway project policy clinic --areas CN-LN

# A plan shows the refusal, and a program that asks nothing first gets it too.
prints "$elsewhere" causeway task plan single.yaml -o json
posted='{ "name": "posted", "command": ["true"], "placement": { "residency": ["CN-LN"] } }'
fails 22 "$elsewhere" api tasks "$URL" "$NODE0" -H 'Content-Type: application/json' -d "$posted"

fails 22 '' is_uploaded
test -z "$(causeway task list -o name)"

# The same task runs if it may be here.
task inside true "${fields/CN-LN/CN-BJ}"
is_uploaded
