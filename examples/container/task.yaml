# Counts words with the programs of an image.
name: words
image: busybox:1.36
inputs: [../finetune/facts.txt]
run: |
  echo "running as $(whoami) with $(busybox | head -n 1)"
  wc -w < facts.txt > words.txt
outputs: [words.txt]
