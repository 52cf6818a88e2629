# RingMQ with the same commands, user, ports and volumes as Apache RocketMQ's image. Run in the unpacked archive:
#   docker build -f container/Dockerfile -t ringmq .
#   docker run -d --network host --security-opt seccomp=container/seccomp.json ringmq nameserver
#   docker run -d --network host --security-opt seccomp=container/seccomp.json -e NAMESRV_ADDR=127.0.0.1:9876 ringmq broker
# Without the seccomp profile, Docker blocks io_uring and the broker falls back to thread-based I/O.
FROM debian:stable-slim
RUN groupadd --gid 3000 rocketmq && useradd --uid 3000 --gid rocketmq --create-home rocketmq
ENV ROCKETMQ_HOME=/home/rocketmq/ringmq
COPY --chown=rocketmq:rocketmq . /home/rocketmq/ringmq
RUN install -d -o rocketmq -g rocketmq /home/rocketmq/logs /home/rocketmq/store /home/rocketmq/conf
ENV PATH=/home/rocketmq/ringmq/bin:$PATH
USER rocketmq
WORKDIR /home/rocketmq/ringmq/bin
VOLUME ["/home/rocketmq/store", "/home/rocketmq/logs", "/home/rocketmq/conf"]
EXPOSE 5557 8080 8081 9876 9878 10909 10911 10912
ENTRYPOINT ["/home/rocketmq/ringmq/container/entrypoint"]
