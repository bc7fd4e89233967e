# Not run: it was checked only against MindIE's source and manual. The image's registry needs an account.
name: qwen
image: swr.cn-south-1.myhuaweicloud.com/ascendhub/mindie:2.0.RC1-800I-A2-py311-openeuler24.03-lts
image_pull_secret: ASCEND_HUB
# The image's files can be read only by root.
user: root
inputs:
  - mindie_config.py
  - { path: model, from: "hf://Qwen/Qwen2.5-7B-Instruct" }
env:
  MINDIE_LOG_TO_STDOUT: "1"
  # MindIE would refuse weights that others may read, as those in the region's cache are.
  MINDIE_CHECK_INPUTFILES_PERMISSION: "0"
run: |
  for part in ascend-toolkit nnal/atb atb-models mindie; do source /usr/local/Ascend/$part/set_env.sh; done
  home=/usr/local/Ascend/mindie/latest/mindie-service
  export MIES_CONFIG_JSON_PATH=$PWD/config.json
  python3 mindie_config.py $home/conf/config.json qwen "$PWD/model" >"$MIES_CONFIG_JSON_PATH"
  chmod 640 "$MIES_CONFIG_JSON_PATH"
  cd $home
  exec bin/mindieservice_daemon
resources: { chips: "910B3:1" }
service: { model: qwen, ready: /health, replicas: 2..8, concurrency: 32 }
