# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/uploads.sh"

away='placement: { regions: [r1] }'
bound='must stay in CN-BJ'

eventually api takes-list-names

# An input travels under its list name, and is still found by its SHA-256.
random model 12
cp model sent
task tune 'sha256sum model; echo more >> model' "inputs: [model]\noutputs: [model]\n$away"
prints "$(sha sent | cut -d: -f2)" causeway task logs tune
id=$(causeway task status tune -o json | field id)
name=$(api input-of "$id")
[ "$name" != "$(sha sent)" ]
prints "$id" causeway task audit "$(sha sent)" -o json
task by_digest 'wc -c < in' "inputs: [{ path: in, digest: '$(sha sent)' }]\n$away"
prints 12582912 causeway task logs by_digest
api download "$(sha sent)" | cmp - sent

# The local file is known to be the one that was sent, so the result replaces it.
causeway task artifacts tune --output .
[ "$(tail -c 5 model)" = more ]

# A dataset has a large file, and small ones in an archive.
mkdir corpus
random corpus/shard 9
chmod +x corpus/shard
echo words > corpus/index
causeway data put corpus corpus
causeway data put corpus corpus 2>&1 | grep 'nothing has changed'
causeway data get corpus again
diff -r corpus again
api sdk-round-trip corpus corpus by_sdk
diff -r corpus by_sdk
causeway data get by-sdk by_both
[ -x by_both/shard ]
causeway data delete by-sdk -y

# A client that knows only SHA-256 verifies all of it, also if the data must first come home.
causeway data copy corpus --to r1
causeway data delete corpus --from r0 -y
api verified-file corpus shard | cmp - corpus/shard

# Nobody makes a digest stand for other bytes.
random real 9
random junk 9
api refused-upload junk "$(sha real)"
forged=$(api upload junk "$(sha real)")
api is-absent "$(sha real)"
fails 1 'is not here' task lied true "inputs: [{ path: in, digest: '$(sha real)' }]"
task honest 'sha256sum in' 'inputs: [{ path: in, from: real }]'
prints "$(sha real | cut -d: -f2)" causeway task logs honest
api download "$(sha real)" | cmp - real
api download "$forged" | cmp - junk

# The same bytes inherit restrictions, however they are cut and whatever is stated about them.
mkdir export
random export/records 10
causeway data put records export --residency CN-BJ
fails 2 "$bound" task same true "inputs: [{ path: r, from: export/records }]\n$away"
CAUSEWAY_CHUNK_BYTES=262144 fails 2 "$bound" task finer true "inputs: [{ path: r, from: export/records }]\n$away"
disguised=$(api upload export/records "$(sha junk)")
fails 2 "$bound" task disguised true "inputs: [{ path: r, digest: '$disguised' }]\n$away"

# So do those of a result. Other bytes of the same length do not.
task derive 'tac records/records > out' 'inputs: [data:records]\noutputs: [out]'
causeway task artifacts derive --output results
fails 2 "$bound" task result true "inputs: [{ path: r, from: results/out }]\n$away"
disguised=$(api upload results/out "$(sha junk)")
fails 2 "$bound" task disguised true "inputs: [{ path: r, digest: '$disguised' }]\n$away"
cp export/records edited
printf 'not the same' | dd of=edited bs=1 seek=7000000 conv=notrunc
task edited true "inputs: [edited]\n$away"

# A large file inherits from the folder that it came in, whether that is a result or a dataset.
task pack 'mkdir out kept; head -c 24M /dev/urandom > out/part; head -c 24M /dev/urandom > kept/part' \
  "inputs: [data:records]\noutputs: [out/, { path: kept/, to: 'data:kept' }]"
causeway task artifacts pack --output packed
eventually causeway data get kept kept
fails 2 "$bound" task from_result true "inputs: [packed/out]\n$away"
fails 2 "$bound" task from_dataset true "inputs: [kept/part]\n$away"
fails 2 'inputs: "kept/part", "packed/out/part"' task which true "inputs: [kept/part, edited, packed/out]\n$away"

# A file that was in use before stays free, although a restricted task returns it.
random public 24
task wrap 'mkdir out; cp public out/; cp public same' 'inputs: [data:records, public]\noutputs: [out/, same]'
causeway task artifacts wrap --output wrapped
task still_free true "inputs: [public]\n$away"
