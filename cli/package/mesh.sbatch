#!/bin/sh
# Workers as an array of Slurm. The ticket must outlast the time in the queue:
#   MESH_TICKET=$(mesh invite --role worker --uses 8 --expires 7d) sbatch --export=ALL mesh.sbatch
# Where jobs get no variables (--export=NONE), name a private file with the ticket instead:
#   sbatch mesh.sbatch FILE
#SBATCH --job-name=mesh --array=1-8 --cpus-per-task=4 --mem-per-cpu=2G --time=60 --no-requeue
[ $# -eq 0 ] || MESH_TICKET=$(cat -- "$1") || exit
export MESH_TICKET="${MESH_TICKET:?the job has no ticket; submit it with --export=ALL, or name a file with the ticket}"
exec mesh join --ephemeral --idle-exit 60s --max-lifetime 58m --slots "$SLURM_CPUS_PER_TASK"
