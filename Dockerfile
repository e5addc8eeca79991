# An image with nothing in it but the program and CA certificates, both from the host:
# "make image" needs no registry. Dockerfile.source builds it in a container, for people
# without Go. The build context is made by scripts/image.
FROM scratch
# writ, and node, its name of version 0.1, as a link to it; the licences; and /tmp.
COPY bin/ /
# For whatever a node calls by TLS.
COPY ca-certificates.crt /etc/ssl/certs/
# Empty; gives the volume an owner that the node runs as.
COPY --chown=65532:65532 data /data
USER 65532:65532
VOLUME /data
# The path is for "docker exec CONTAINER writ …". The file tells the health check which
# --http the node was given.
ENV PATH=/ WRIT_DIR=/data WRIT_ADDRESS_FILE=/data/http-address
# gRPC, HTTP, gossip (TCP and UDP), Raft.
EXPOSE 7400 7401 7402 7402/udp 7403
# "make purge" finds images by it that have lost their tag.
LABEL org.opencontainers.image.title=writ
# The exec form: the node itself is process 1 and gets SIGTERM.
ENTRYPOINT ["/writ"]
CMD ["serve"]
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["/writ", "health"]
