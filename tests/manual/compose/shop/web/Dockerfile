FROM scratch
COPY bin /bin
COPY index.html /www/
CMD ["httpd", "-f", "-h", "/www"]
