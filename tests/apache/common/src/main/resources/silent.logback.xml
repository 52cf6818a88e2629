<!-- Apache's log costs more CPU than the requests do. Set the level to INFO to see it on standard output. -->
<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d %p %c{0} %m%n</pattern></encoder>
  </appender>
  <root level="OFF"><appender-ref ref="console"/></root>
</configuration>
