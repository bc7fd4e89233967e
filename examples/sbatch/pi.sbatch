#!/bin/bash
#SBATCH --job-name=pi
#SBATCH --cpus-per-task=1
#SBATCH --mem=200M
#SBATCH --time=00:05:00
#SBATCH --mail-type=END

module load gawk
srun awk 'BEGIN { n = 100000; for (i = 0.5; i < n; i++) sum += 4 / (1 + (i / n) ^ 2); printf "pi = %.6f\n", sum / n }'
