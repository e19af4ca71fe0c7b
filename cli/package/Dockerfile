# The image of `mesh image build`, for builders that need a Dockerfile.
# The context is a directory with the static program, which tests/packaging/package builds.
FROM scratch
COPY mesh /usr/bin/mesh
WORKDIR /tmp
ENV PATH=/usr/bin MESH_HOME=/tmp/mesh MESH_ENGINE=any
ENTRYPOINT ["/usr/bin/mesh"]
CMD ["join", "--ephemeral"]
