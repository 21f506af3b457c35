# The bucket for backups.

locals {
  # S3's usual host has no IPv6 address.
  bucket_environment = concat(["AWS_REGION=${local.region}"], var.ipv6_only ? [
    "AWS_ENDPOINT=https://s3.dualstack.${local.region}.amazonaws.com",
    "AWS_METADATA_ENDPOINT=http://[fd00:ec2::254]",
  ] : [])
}

resource "aws_s3_bucket" "backups" {
  count         = var.backups ? 1 : 0
  bucket        = coalesce(var.bucket, "kagero-${uuid()}")
  force_destroy = true

  # Another name would delete the backups.
  lifecycle {
    ignore_changes = [bucket]
  }
}

# The parts of an upload that an eviction has cut are billed, and no listing shows them.
resource "aws_s3_bucket_lifecycle_configuration" "backups" {
  count  = var.backups ? 1 : 0
  bucket = aws_s3_bucket.backups[0].id

  rule {
    id     = "unfinished-uploads"
    status = "Enabled"
    filter {}

    abort_incomplete_multipart_upload {
      days_after_initiation = 1
    }
  }
}

resource "aws_iam_role_policy" "backups" {
  count = var.backups ? 1 : 0
  role  = aws_iam_role.kagero.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "s3:ListBucket", Resource = aws_s3_bucket.backups[0].arn },
      {
        Effect   = "Allow"
        Action   = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
        Resource = "${aws_s3_bucket.backups[0].arn}/*"
      },
    ]
  })
}
