#!/bin/sh
# Workers as an array of Slurm:
#   MESH_TICKET=$(mesh invite --role worker --uses 8) sbatch mesh.sbatch
#SBATCH --job-name=mesh --array=1-8 --cpus-per-task=4 --time=60 --no-requeue
exec mesh join --ephemeral --idle-exit 60s --max-lifetime 58m --slots "$SLURM_CPUS_PER_TASK"
