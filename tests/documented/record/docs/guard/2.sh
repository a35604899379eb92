cat >/etc/tenure/guard-app.env <<END
TENURE_ENDPOINTS=tenure-1:7400,tenure-2:7400,tenure-3:7400
TENURE_CA=/etc/app/ca.pem
TENURE_CERT=/etc/app/user-app.pem
TENURE_KEY=/etc/app/user-app.key
END
mkdir -p /etc/systemd/system/app.service.d
cat >/etc/systemd/system/app.service.d/guard.conf <<END
[Unit]
Wants=tenure-guard@app.service
After=tenure-guard@app.service
[Service]
Environment=TENURE_GUARD=/run/tenure-guard/app/guard.sock
END
systemctl daemon-reload
systemctl restart app
