# The jar that Maven has built. Context: this folder.
FROM eclipse-temurin:25-jre
COPY target/accounts.jar /app/accounts.jar
USER 65532:65532
ENTRYPOINT ["java", "-XX:MaxRAMPercentage=60", "-jar", "/app/accounts.jar"]
