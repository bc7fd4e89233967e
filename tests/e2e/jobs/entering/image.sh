# shellcheck shell=bash disable=SC2016
# IMAGE has only BusyBox: no bash, no ssh server and no SFTP server.
causeway run --name inside --no-workdir --detach --image "$IMAGE" -- sleep 300
eventually prints model causeway exec inside -- sh -c 'echo model > /app/changed; cat /app/changed'
causeway ssh-config > config
prints 'image model' ssh -F config -tt inside.causeway 'echo $A $(cat /app/changed)'
scp -F config config inside.causeway:/app/copied
causeway exec inside -- cat /app/copied | cmp - config
causeway cancel inside --yes
